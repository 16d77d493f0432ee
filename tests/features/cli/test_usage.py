"""Tests of help, usage errors, connection failures and shell completion."""

import resource
import shlex
import socket
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

COMMANDS = (
    "topic list", "topic describe", "topic create", "topic delete", "topic alter", "topic describe-partition",
    "topic delete-records", "topic offsets", "topic reassign execute", "topic elect-leaders", "produce", "consume",
    "group list", "group describe", "group members", "group reset-offsets", "group delete", "group delete-offsets",
    "group remove-member", "config list", "config describe", "config set", "config unset", "config append",
    "config subtract", "cluster describe", "cluster describe-quorum", "cluster log-dirs", "cluster api-versions",
    "cluster features", "cluster upgrade", "cluster unregister-broker", "cluster id", "cluster health", "bench",
    "dump-log", "quorum describe", "quorum add", "quorum remove", "quorum recover", "cluster balance",
    "broker decommission", "broker maintenance",
)


def test_the_cli_prints_its_help_quickly(cli: Cli) -> None:
    wall, cpu = [], []
    for _ in range(10):
        began, before = time.monotonic(), resource.getrusage(resource.RUSAGE_CHILDREN)
        cli.run("--help")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        wall.append((time.monotonic() - began) * 1000)
        cpu.append((after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000)
    print(f"     --help: {min(wall):.0f} ms, {min(cpu):.0f} ms of CPU (best of {len(wall)})", flush=True)
    # Limit CPU time rather than wall time, because the machine may be busy.
    equal(min(cpu) < 50, True, f"--help within 50 ms of work: {cpu}")


def test_every_command_explains_itself_with_an_example(cli: Cli) -> None:
    for command in COMMANDS:
        text = cli.run(*command.split(), "--help").out
        contains(text, ["Usage: ottla " + command, "Examples:"], command)


def test_examples_in_the_help_are_accepted(cli: Cli, target: str) -> None:
    topic = cli.topic("example")
    shown = [cli.run(*command.split(), "--help").out for command in ("config", *COMMANDS)]
    lines = {line.strip() for text in shown for line in text.splitlines()}
    changes = ["ottla config set ", "ottla config append "]
    if target != "kafka":  # Kafka has different feature levels.
        changes.append("ottla cluster features --")
    examples = sorted(line for line in lines if line.startswith(tuple(changes)))
    equal(len(examples) >= 5, True, f"examples: {examples}")
    for example in examples:
        words = shlex.split(example.replace("orders", topic))[1:]
        cli.run(*words, *([] if "--dry-run" in words else ["--dry-run"]))


def test_invalid_arguments_are_usage_errors(cli: Cli) -> None:
    for line in (
        "nonsense", "topic", "topic create", "topic create t -p 0", "topic describe-partition t x",
        "group reset-offsets g --topic t", "group reset-offsets g --to-latest",
        "group reset-offsets g --topic t --to-latest --to-earliest", "config set topic/t", "config set t a=b",
        "consume", "consume t --last 0", "consume t --group g --offset 1", "produce t --acks 2", "dump-log",
        "consume t --group g --key k", "consume t --field a>b", "consume t --since 1m --until 1h",
        "topic list -o xml", "topic list --topic /(/", "topic list -b :9092",
        "bench", "bench produce --rate 0", "bench produce --topic t -p 3", "bench replay --in-flight 1001",
    ):
        done = cli.run(*line.split(), code=2)
        equal(done.out, "", f"{line}: standard output")


def test_connecting_to_a_secured_listener_needs_matching_client_settings(cli: Cli) -> None:
    done = cli.run("topic list -b", "SASL_SSL://localhost:9093", code=2)
    contains(done.err, ["TLS", "SASL", "PLAINTEXT"], str(done))


def test_the_cli_reports_unreachable_brokers_quickly(cli: Cli) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        began = time.monotonic()
        for command in (("topic", "list"), ("consume", "t"), ("produce", "t")):
            done = cli.run(*command, "-b", address, "--timeout", "2s", code=1)
            contains(done.err, [address, "is the cluster up?"], str(done))
    equal(time.monotonic() - began < 15, True, "soon")


def test_the_cli_reports_an_unresponsive_server(cli: Cli) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        done = cli.run("topic list -b", f"127.0.0.1:{silent.getsockname()[1]}", "--timeout", "2s", code=1)
        contains(done.err, ["no broker responded"], str(done))


def test_completion_scripts_are_generated(cli: Cli) -> None:
    for shell in ("bash", "zsh", "fish", "elvish", "powershell"):
        script = cli.run("completion", shell).out
        contains(script, ["OTTLA_COMPLETE", "ottla"], shell)
    script = f'source <({cli.binary} completion bash) && complete -p ottla'
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)
    contains(done.stdout, ["ottla"], done.stderr)


def test_bash_completes_commands_topics_and_groups(cli: Cli, tmp_path: Path) -> None:
    topic, group = cli.topic("complete", 1), unique("complete")
    cli.run("group reset-offsets", group, "--topic", topic, "--to-earliest", "--execute")
    (tmp_path / "ottla").symlink_to(cli.binary)
    script = """
        PATH=$0:$PATH; source <(ottla completion bash)
        COMP_WORDS=(ottla "$@"); COMP_CWORD=$#
        _clap_complete_ottla ottla "${!#}"; echo "${COMPREPLY[@]}"
    """

    def complete(asking: Cli, *words: str) -> list[str]:
        command = ["bash", "-c", script, str(tmp_path), *words]
        done = subprocess.run(command, capture_output=True, text=True, check=True, env=asking.environment())
        equal(done.stderr, "", f"{words}: standard error")
        return done.stdout.split()

    equal(complete(cli, "topic", "describe-p"), ["describe-partition"], "a command")
    until("the topic", 10, lambda: topic in complete(cli, "consume", ""))
    equal(complete(cli, "group", "describe", group), [group], "a group")
    # Bash splits words at colons.
    address = cli.bootstrap.split(",")[0].partition(":")
    unconfigured = replace(cli, bootstrap="")
    until("the topic with -b", 10, lambda: topic in complete(unconfigured, "topic", "delete", "-b", *address, ""))


def test_the_spellings_of_rpk_and_kcat_get_a_tip(cli: Cli) -> None:
    contains(cli.run("topic consume t", code=2).err, ["tip: use `ottla consume TOPIC`"], "rpk")
    contains(cli.run("-G billing t", code=2).err, ["`ottla consume TOPIC -g GROUP`"], "kcat")
    contains(cli.run("-C -t t", code=2).err, ["tip: kcat's"], "kcat")


def test_one_live_bootstrap_broker_is_enough(cli: Cli) -> None:
    first = cli.bootstrap.split(",")[0]
    identities = {
        cli.run("cluster id -b", brokers).out
        for brokers in (first, f"127.0.0.1:1,{first}", f"PLAINTEXT://{first}", cli.bootstrap)
    }
    equal(len(identities), 1, f"{identities}")


def test_a_broken_pipe_is_not_an_error(cli: Cli) -> None:
    command = f"{cli.binary} cluster api-versions | head -n 1; exit ${{PIPESTATUS[0]}}"
    done = subprocess.run(
        ["bash", "-c", command], capture_output=True, text=True, check=False,
        env=cli.environment(),
    )
    equal((done.returncode, done.stderr), (0, ""), "exit code and standard error")
