"""Runs the command lines of `cases.txt` through Kafka's tools and ours, and compares output and exit codes."""

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from harness.clients.java import Jvm
from harness.clients.scripts import LIMIT_S, Scripts
from harness.kafka import kafka_home
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.kafka_home]

_PARTS = re.split(r"^\[(\w+)\]$", (Path(__file__).parent / "cases.txt").read_text(), flags=re.MULTILINE)
SCENARIOS = {name: text.strip().splitlines() for name, text in zip(_PARTS[1::2], _PARTS[2::2], strict=True)}
_LINE = re.compile(r"(\d)(?:/(\d))?([~?]?) (?:(\w+):)?(.*?)(?: <<< (.*))?")

#: What may differ.
_VARYING = (
    (r"(TopicId: )\S+", r"\1ID"),
    (r"(Time:)\d{13}", r"\1TIME"),
    (r"-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "-UUID"),
    # Our script has the message of Kafka's brokers.
    (r"no such group, or it uses another protocol|Group \S+ not found\.", "NO GROUP"),
    # The versions and the APIs that the tool itself has.
    (r"\w+\((9[34])\).*", r"\1"),
    (r"usable: \d+", "usable"),
)
#: What only Kafka's tools print.
_ONLY_KAFKA = (
    r"^(Warning:|Option) --\S+ is deprecated.*\n",
    r"^(java\.\S+Exception.*|\tat .*|Caused by: .*|\t\.\.\. \d+ more)\n(\n\Z)?",
    # Only in the shared JVM, where the tool catches the exception that replaces its exit.
    r"^Error while executing ACL command: null\ncompat.Tool.ExitCalled\n",
    r"\nError: Executing consumer group command failed due to null\n",
    r"^Bootstrap metadata: .*\n",
    r" with metadata\.version \S+(?=\.\n)",
    r"dynamic (?=metadata voter)|(?<=metadata )voter ",
    r"directory\.id=\S+, ",
)


@pytest.fixture(scope="module")
def jvm() -> Iterator[Jvm]:
    with closing(Jvm(kafka_home())) as jvm:
        yield jvm


def _prepare(scripts: Scripts, scenario: str, prefix: str, stack: ExitStack) -> None:
    """Writes the files that the scenarios name, and starts the member that one describes."""
    directory = scripts.directory
    (directory / "topic.properties").write_text("segment.ms=700000\n")
    (directory / f"{prefix}.csv").write_text(f"{prefix}a,0,1\n{prefix}a,1,99\n")
    (directory / f"{prefix}.properties").write_text(
        "node.id=1\nprocess.roles=broker,controller\ncontroller.quorum.bootstrap.servers=localhost:9093\n"
        "controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n"
        f"log.dirs={directory}/{prefix}1,{directory}/{prefix}2\n"
    )
    if scenario == "members":
        name = f"{prefix}live"
        scripts.run(f"topics --create --topic {name} --partitions 2")
        member = stack.enter_context(scripts.start(f"console-consumer --topic {name} --group {name}"))
        stack.callback(member.terminate)
        describe = f"consumer-groups --describe --group {name}"
        until("both commits", LIMIT_S, lambda: len(re.findall(r" 0 +0 +0 +console", scripts.run(describe))) == 2)


def _normal(text: str, prefixes: list[str], flag: str) -> object:
    for pattern, replacement in (*_VARYING, *((prefix, "@") for prefix in prefixes)):
        text = re.sub(pattern, replacement, text)
    if flag == "~":
        # `Adding ACLs` indents only its first entry.
        text = text.replace("\n \t", "\n\t")
        return sorted(sorted(re.split(r",|Configs: | are", line)) for line in text.splitlines())
    return "" if flag == "?" else text


@pytest.mark.timeout(900)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_output_and_exit_codes_equal_kafkas(scripts: Scripts, jvm: Jvm, scenario: str) -> None:
    prefixes = [f"{side}-{scenario[:4]}-" for side in ("java", "rust")]
    lines = [_LINE.fullmatch(line).groups() for line in SCENARIOS[scenario]]
    differences = []
    with ExitStack() as stack:
        for prefix in prefixes:
            _prepare(scripts, scenario, prefix, stack)
        # One side after the other, because some lines change settings of the whole cluster.
        theirs = []
        for _, _, _, user, line, stdin in lines:
            path, *words = scripts.command(line.replace("@", prefixes[0]), user or "admin")
            theirs.append(jvm.tool(Path(path).stem, *words, stdin=_unescaped(stdin)))
        for (code, our_code, flag, user, line, stdin), real in zip(lines, theirs, strict=True):
            ours = scripts.attempt(line.replace("@", prefixes[1]), _unescaped(stdin), user or "admin")
            expected = re.sub("|".join(_ONLY_KAFKA), "", real.out, flags=re.MULTILINE)
            is_equal = _normal(expected, prefixes, flag) == _normal(ours.out, prefixes, flag)
            if not is_equal or (real.exit, ours.code) != (int(code), int(our_code or code)):
                differences.append(
                    f"{line}\n  Kafka: {real.exit} {expected!r} {real.err[:300]!r}\n"
                    f"  Ottla: {ours.code} {ours.out!r} {ours.err[:300]!r}"
                )
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)


def _unescaped(text: str | None) -> str:
    return (text or "").replace(r"\n", "\n").replace(r"\r", "\r").replace(r"\t", "\t")
