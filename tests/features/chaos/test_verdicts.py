"""`ottla chaos` follows an application's input to its output, and passes it only with evidence."""

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from features.chaos.corpus.catalogue import SOURCES
from harness import containers, topics
from harness.clients import java

pytestmark = pytest.mark.full

Run = Callable[..., Any]
_EXAMPLES = Path(__file__).parents[2] / "examples/chaos"
_INVOICES = (sys.executable, _EXAMPLES / "invoices.py")
_RELAY = (sys.executable, SOURCES / "relay.py")
_TIMER = (sys.executable, SOURCES / "ledger_timer.py")
_AUDITED = ("--feed=orders", f"--check={sys.executable} {SOURCES / 'audit.py'}")
_EXACTLY_ONCE = ("--feed=orders", "--expect=orders:invoices:exactly-once")
_MILD = "lost-ack app for 100ms"
_PASSED, _FAILED, _NO_VERDICT = range(3)


@pytest.fixture
def run(binary: Path, workspace: Path) -> Run:
    def run(code: int, scenario: str | None, options: Sequence[str], *command: str | Path) -> Any:
        if scenario:
            (workspace / "scenario.txt").write_text(scenario)
            options = [*options, "--scenario=scenario.txt"]
        result = subprocess.run(
            [binary, "chaos", "-o", "json", *options, "--", *command], cwd=workspace,
            env=os.environ | {"TMPDIR": str(workspace)}, stdin=subprocess.DEVNULL, capture_output=True, text=True,
        )
        assert result.returncode == code, result.stderr + " ".join(result.stdout.split())[:4000]
        return json.loads(result.stdout) if result.stdout else result.stderr

    return run


def _failures(outcome: dict[str, Any]) -> dict[str, Any]:
    owners = [outcome, *outcome["clients"]]
    return {finding["kind"]: finding for owner in owners for finding in owner["findings"] if finding["is_failure"]}


@pytest.mark.quick
def test_a_commit_ahead_of_the_output_is_found_and_its_story_is_told(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:at-least-once:key,json=id"]
    story = _failures(run(_FAILED, "kill app:after-commit for 1s", options, *_INVOICES))["missing"]["story"]
    steps = ["delivered", "billing commits", "kill instance 1", "never written"]
    assert all(step in line for step, line in zip(steps, story, strict=True)), story


def test_a_correct_application_survives_every_fault_over_tls_and_sasl(run: Run) -> None:
    faults = ["kill app", "kill app", "freeze app", "stop app", "lost-ack app", "error app", "abort app"]
    scenario = "".join(f"{fault} for 1s\n" for fault in [*faults, "rebalance app", "poison app"]) + "wait 1s"
    options = [*_EXACTLY_ONCE, "--security-protocol=SASL_SSL", "--check=test -s $OTTLA_CHAOS_STATE/orders.fed"]
    outcome = run(_PASSED, scenario, options, *_RELAY)
    assert len(outcome["faults"]) == 9 and outcome["unchecked"] == ["a second instance (--instances 2)"]


@pytest.mark.parametrize(("bug", "fault", "options", "kinds"), [
    ("commits-outside", "kill app:before-commit", ["--deny=offsets-outside-transaction"],
     {"repeated", "offsets-outside-transaction"}),
    ("commits-outside", "freeze app:before-commit", ["--instances=2"], {"repeated"}),
    ("aborts-without-rewind", "abort app", [], {"missing"}),
    pytest.param("retries-poison", "poison app", ["--drain-timeout=5s", "--allow=stuck"], {"behind"},
                 marks=pytest.mark.timed),
    ("none", "error app", ["--check=exit 1"], {"check-failed"}),
])
def test_a_fault_exposes_its_bug(run: Run, bug: str, fault: str, options: list[str], kinds: set[str]) -> None:
    assert set(_failures(run(_FAILED, f"{fault} for 2s", [*_EXACTLY_ONCE, *options], *_RELAY, bug))) == kinds


@pytest.mark.timed
@pytest.mark.parametrize(("bug", "fault", "kind"), [
    ("stores-early", "kill app:after-commit", "check-failed"),
    ("quits", "kill all", "crashed"),
])
def test_a_fault_exposes_the_bug_of_a_consumer_without_output(run: Run, bug: str, fault: str, kind: str) -> None:
    assert list(_failures(run(_FAILED, f"{fault} for 2s", _AUDITED, *_TIMER, bug))) == [kind]


def test_a_rejected_write_exposes_an_unchecked_send(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:at-least-once"]
    outcome = run(_FAILED, "reject app for 1s", options, sys.executable, SOURCES / "unchecked_delivery.py")
    assert list(_failures(outcome)) == ["missing"]


@pytest.mark.timed
def test_a_child_process_that_exits_in_an_outage_fails_the_run(run: Run) -> None:
    child = """if True:
        import os, time
        from confluent_kafka import Producer
        producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "enable.idempotence": True})
        while not producer.flush(3):
            producer.produce("orders", str(time.time_ns()))
            time.sleep(0.05)
    """
    command = ("sh", "-c", '"$0" -c "$1"; exec sleep 600', sys.executable, child)
    outcome = run(_FAILED, "kill all for 6s", ["--topic=orders", "--drain-timeout=5s"], *command)
    assert list(_failures(outcome)) == ["stuck"]


@pytest.mark.timed
def test_a_producer_that_never_resumes_is_not_cured_by_a_restart(run: Run) -> None:
    command = (sys.executable, Path(__file__).with_name("mistakes.py"), "give-up")
    outcome = run(_FAILED, "kill all for 6s\nkill app for 1s", ["--topic=orders", "--drain-timeout=5s"], *command)
    assert "app has written nothing since" in _failures(outcome)["stuck"]["description"]


@pytest.mark.timed
def test_an_application_that_ignores_sigterm_fails(run: Run) -> None:
    outcome = run(_FAILED, _MILD, ["--feed=orders"], "sh", "-c", 'trap "" TERM; exec "$@"', "sh", *_RELAY)
    assert list(_failures(outcome)) == ["unstoppable"]
    assert "--expect" in outcome["unchecked"][0]


@pytest.mark.parametrize(("bug", "code"), [("none", _PASSED), ("commits-outside", _FAILED), ("uses-the-clock", 2)])
def test_a_baseline_needs_no_rule(run: Run, workspace: Path, bug: str, code: int) -> None:
    (workspace / "input").write_text("".join(f"key-{number % 7}\torder {number}\n" for number in range(2000)))
    outcome = run(code, "kill app for 1s", ["--feed=orders=input", "--topic=invoices", "--baseline"], *_RELAY, bug)
    assert any("two runs without faults already differ" in gap for gap in outcome["gaps"]) == (code == _NO_VERDICT)


def test_a_field_is_followed_through_avro(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:exactly-once:header=id,json=id", "--schema-registry"]
    run(_PASSED, _MILD, options, *_RELAY)


def test_a_check_that_checks_nothing_gives_no_verdict(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoice:exactly-once", "--check=./missing"]
    unmatched, unrun = run(_NO_VERDICT, _MILD, options, *_RELAY)["gaps"]
    assert "matches nothing" in unmatched and "could not run" in unrun


@pytest.mark.quick
@pytest.mark.parametrize(("options", "message"), [
    (["--allow=duplicate"], "the kinds are lost, duplicated"),
    (["--allow=lost", "--deny=lost"], "both allowed and denied"),
    (["--baseline"], "add --feed"),
    (["--baseline", "--feed=orders", "--check=true"], "cannot be used with"),
    (["--check="], "is empty"),
    (["--faults=poison"], "needs --feed"),
    ([f"--feed=orders={os.devnull}"], "no records"),
])
def test_a_wrong_option_is_refused(run: Run, options: list[str], message: str) -> None:
    assert message in run(_NO_VERDICT, None, [*options, "--binary=/missing"], "true")


def test_several_seeds_give_junit_xml(run: Run, workspace: Path) -> None:
    options = ["--feed=orders", "--seeds=2", "--faults=lost-ack", "-d1s", "--check=mkdir '<once>'"]
    assert [outcome["verdict"] for outcome in run(_FAILED, None, options, *_RELAY)] == ["passed", "failed"]
    cases = ElementTree.parse(workspace / "ottla-chaos.xml").iter("testcase")
    assert [(case.get("name"), case[0].tag) for case in cases] == [("seed 1", "system-out"), ("seed 2", "failure")]


@pytest.mark.quick
@pytest.mark.parametrize(("options", "report"), [([], "ottla-chaos.html"), (["--seeds=2"], "ottla-chaos.xml")])
def test_a_run_that_does_not_finish_leaves_no_earlier_report(
    binary: Path, workspace: Path, options: list[str], report: str
) -> None:
    (workspace / report).write_text("PASSED")
    subprocess.run([binary, "chaos", "--binary=/missing", *options], cwd=workspace, capture_output=True, check=False)
    text = (workspace / report).read_text()
    assert "PASSED" not in text and "the run did not finish" in text


def test_a_served_cluster_needs_its_token_and_ends_with_its_input(binary: Path, workspace: Path) -> None:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([binary, "chaos", "--serve"], cwd=workspace, **pipes) as process:
        ready = json.loads(process.stdout.readline())
        for token, line, status in [("x", "kill 1 for 1s", 401), (ready["token"], "kill 9 for 1s", 400)]:
            headers = {"Authorization": f"Bearer {token}"}
            with pytest.raises(urllib.error.HTTPError, match=str(status)):
                urllib.request.urlopen(urllib.request.Request(ready["url"] + "/faults", line.encode(), headers))
    assert process.returncode == _NO_VERDICT


@pytest.mark.kafka_home
def test_the_java_example_passes(binary: Path, workspace: Path) -> None:
    command = [*java.command(_EXAMPLES / "Failover.java"), binary]
    subprocess.run(command, cwd=workspace, check=True)


@pytest.mark.docker
@pytest.mark.timeout(1500)
def test_a_compose_service_is_tested_and_then_runs_again(run: Run, binary: Path, workspace: Path) -> None:
    containers.build_image(binary)
    # The pipe is the bug: the consumer commits what the producer has not sent.
    script = "trap exit TERM; ottla consume orders -g app --from-beginning -b $$B | ottla produce invoices -b $$B &wait"
    service = {"image": containers.IMAGE, "entrypoint": ["sh", "-c", script], "environment": {"B": "broker-1:19091"}}
    (workspace / "app.json").write_text(json.dumps({"services": {"app": service}}))
    with containers.OttlaContainers() as cluster:
        for topic in ("orders", "invoices"):
            topics.create(cluster.bootstrap, topic, 3)
        cluster.add_services(workspace / "app.json")
        listing = ["docker", "ps", "--all", f"--filter=ancestor={containers.IMAGE}", "--format={{.ID}} {{.State}}"]
        before = subprocess.check_output(listing)
        options = [f"--compose={containers.DEPLOY}/docker-compose.yml", f"--project-name={cluster.project}"]
        options += ["--service=app", "--feed=orders", "--expect=orders:invoices:at-least-once"]
        outcome = run(_FAILED, "freeze app for 1s\nkill app:after-commit for 1s", options)
        assert list(_failures(outcome)) == ["missing"] and not outcome["gaps"]
        assert subprocess.check_output(listing) == before
