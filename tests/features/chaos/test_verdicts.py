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
_PIPELINE = (sys.executable, SOURCES / "late_outputs.py")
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
    return {finding["kind"]: finding for finding in outcome["findings"] if finding["severity"] == "failure"}


def _status(outcome: dict[str, Any], claim: str) -> str:
    (status,) = (found["status"] for found in outcome["properties"] if claim in found["claim"])
    return status


@pytest.mark.quick
def test_an_offset_commit_before_the_output_is_written_fails_the_run_with_an_explanation(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:at-least-once:key,json=id", "--save=recording"]
    outcome = run(_FAILED, "kill app:after-commit for 1s\n" + f"{_MILD}\n" * 30, options, *_INVOICES)
    missing = _failures(outcome)["missing"]
    kinds = [step["kind"] for step in missing["story"]]
    assert kinds.index("delivery") < kinds.index("offset_commit") < kinds.index("fault"), missing
    assert "committed before the record's output was acknowledged" in missing["advice"]
    assert len(outcome["faults"]) < 30 and _status(outcome, "catches up") == "not_checked"
    assert run(_FAILED, None, ["--judge=recording"]) == outcome | {"directory": None}
    assert _status(run(_NO_VERDICT, None, ["--judge=recording", "--allow=missing"]), "reaches invoices") == "allowed"


@pytest.mark.parametrize(("scenario", "is_overlap"), [
    ("delay leader:orders:0 for 8s and kill app for 0.5s after 1s", True),
    ("kill all for 5s and kill app for 0.5s", True),
    ("stop app for 0.5s and freeze leader for 4s at start", True),
    ("freeze leader for 4s and rebalance app for 1s", False),
])
def test_the_application_restarts_and_rebalances_during_the_fault_of_a_node(
    run: Run, scenario: str, is_overlap: bool
) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:at-least-once:json=id"]
    outcome = run(_PASSED, scenario, options, *_INVOICES, "fixed")
    of_application, of_node = sorted(outcome["faults"], key=lambda fault: fault["nodes"])
    assert of_application["start_ms"] < of_node["end_ms"] and of_node["start_ms"] < of_application["end_ms"] + 5000
    assert any("instances start while" in found["claim"] for found in outcome["properties"]) != is_overlap


@pytest.mark.parametrize(("arguments", "code"), [([], _FAILED), (["fixed"], _PASSED)])
def test_a_leader_that_freezes_at_the_start_exposes_a_restore_that_ends_early(
    run: Run, arguments: list[str], code: int
) -> None:
    command = (sys.executable, SOURCES / "reported/archiver.py", *arguments)
    scenario = "stop app for 0.5s\nstop app for 0.5s and freeze leader for 6s at start"
    outcome = run(code, scenario, ["--feed=orders", "--expect=orders:archive:exactly-once:json=id"], *command)
    assert "archive-" in outcome["faults"][-1]["description"]
    assert all("state topic" in finding["advice"] for finding in _failures(outcome).values())


def test_a_record_that_a_share_group_loses_has_a_story(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:dispatches:at-least-once:json=id", "--unordered"]
    outcome = run(_FAILED, "kill app:after-commit for 1s", options, sys.executable, SOURCES / "reported/dispatcher.py")
    story = [step["text"] for step in _failures(outcome)["missing"]["story"]]
    for words in ("is assigned orders", "fetches the record", "the proxy holds back", "rejects the record"):
        assert any(words in step for step in story), story


@pytest.mark.parametrize("mode", ["one-until-sigterm", "one-in-a-file", "one-in-a-topic", "every-tenth"])
def test_late_output_of_the_application_does_not_end_the_chaos_run(run: Run, mode: str) -> None:
    outcome = run(_PASSED, _MILD, [*_EXACTLY_ONCE, "--topic=retries"], *_PIPELINE, mode)
    assert _status(outcome, "keeps its order") == "not_checked", "no key of the generated orders repeats"


@pytest.mark.parametrize(("mistake", "option", "code"), [
    ("lose-last-order", "--unordered", _FAILED),
    ("lose-last-order", "--keep-going", _PASSED),
    ("leave-last-order", "--unordered", _PASSED),
])
def test_an_input_that_arrives_while_the_application_stops_is_lost_only_if_it_was_committed(
    run: Run, mistake: str, option: str, code: int
) -> None:
    options = ["--topic=orders", "--topic=invoices", "--expect=orders:invoices:at-least-once", option]
    outcome = run(code, _MILD, options, sys.executable, Path(__file__).with_name("mistakes.py"), mistake)
    if code == _FAILED:
        assert _failures(outcome)["missing"]["count"] == 1
    else:
        (remark,) = (found["remark"] for found in outcome["properties"] if "reaches invoices" in found["claim"])
        assert remark.endswith("; not checked: 1 without an output that arrived after the faults")


@pytest.mark.parametrize(("command", "options", "code", "status"), [
    ((*_PIPELINE, "one-briefly"), [], _FAILED, "failed"),
    ((*_PIPELINE, "one-briefly"), ["--unordered"], _PASSED, "not_checked"),
    ((*_RELAY, "commits-outside"), [], _PASSED, "passed"),
    ((*_RELAY, "repeats-an-old-order"), [], _FAILED, "failed"),
], ids=["overtaken", "opted-out", "replayed", "gone-back"])
def test_the_order_of_each_key_is_checked(
    run: Run, workspace: Path, command: Sequence[str], options: list[str], code: int, status: str
) -> None:
    (workspace / "input").write_text("".join(f"key-{number % 3}\torder {number}\n" for number in range(2000)))
    options = ["--feed=orders=input", "--expect=orders:invoices:at-least-once", *options]
    outcome = run(code, "wait 4s\nkill app:before-commit for 1s", options, *command)
    assert _status(outcome, "keeps its order") == status


def test_a_correct_application_survives_every_fault_over_tls_and_sasl(run: Run) -> None:
    faults = ["kill app", "kill app", "freeze app", "stop app", "lost-ack app", "error app", "abort app"]
    scenario = "".join(f"{fault} for 1s\n" for fault in [*faults, "rebalance app", "poison app"]) + "wait 1s"
    options = [*_EXACTLY_ONCE, "--security-protocol=SASL_SSL", "--check=test -s $OTTLA_CHAOS_STATE/orders.fed"]
    outcome = run(_PASSED, scenario, options, *_RELAY)
    assert len(outcome["faults"]) == 9 and _status(outcome, "hand their partitions over") == "not_checked"
    assert {"kill:app:before-write", "poison"} & set(outcome["untried_faults"]) == {"kill:app:before-write"}
    assert {finding["severity"] for finding in outcome["findings"]} == {"note"}, outcome["findings"]


@pytest.mark.parametrize(("bug", "fault", "options", "kinds"), [
    ("commits-outside", "kill app:before-commit", ["--deny=offsets-outside-transaction"],
     {"repeated", "offsets-outside-transaction"}),
    ("commits-outside", "freeze app:before-commit", ["--instances=2"], {"repeated"}),
    ("aborts-without-rewind", "abort app", [], {"missing"}),
    pytest.param("retries-poison", "poison app", ["--drain-timeout=5s", "--allow=stuck"], {"behind"},
                 marks=pytest.mark.timed),
    ("none", "error app", ["--check=exit 1"], {"check-failed"}),
])
def test_each_fault_exposes_the_matching_bug_of_a_sample_application(
    run: Run, bug: str, fault: str, options: list[str], kinds: set[str]
) -> None:
    outcome = run(_FAILED, f"{fault} for 2s", [*_EXACTLY_ONCE, *options], *_RELAY, bug)
    assert set(_failures(outcome)) == kinds
    advice = outcome["findings"][0]["advice"]
    expected = {"commits-outside": "but the offsets are not", "aborts-without-rewind": "After an abort, seek back"}
    assert expected[bug] in advice if bug in expected else advice is None


@pytest.mark.timed
@pytest.mark.parametrize(("bug", "fault", "kind"), [
    ("stores-early", "kill app:after-commit", "check-failed"),
    ("quits", "kill all", "crashed"),
])
def test_a_fault_exposes_the_bug_of_a_consumer_without_output(run: Run, bug: str, fault: str, kind: str) -> None:
    assert list(_failures(run(_FAILED, f"{fault} for 2s", _AUDITED, *_TIMER, bug))) == [kind]


def test_a_rejected_write_exposes_an_application_that_ignores_send_errors(run: Run) -> None:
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
def test_a_stuck_producer_fails_the_chaos_run_even_if_a_later_restart_revives_it(run: Run) -> None:
    command = (sys.executable, Path(__file__).with_name("mistakes.py"), "give-up")
    outcome = run(_FAILED, "kill all for 6s\nkill app for 1s", ["--topic=orders", "--drain-timeout=5s"], *command)
    assert "app has written nothing since" in _failures(outcome)["stuck"]["description"]


@pytest.mark.timed
def test_a_producer_that_is_closed_after_it_has_given_up_fails_the_chaos_run(run: Run) -> None:
    command = (sys.executable, Path(__file__).with_name("mistakes.py"), "give-up-and-close")
    outcome = run(_FAILED, "kill all for 6s", ["--topic=orders", "--topic=alerts", "--drain-timeout=8s"], *command)
    assert "app has written nothing since" in _failures(outcome)["stuck"]["description"]


@pytest.mark.timed
def test_an_application_that_ignores_sigterm_fails_the_chaos_run(run: Run) -> None:
    outcome = run(_FAILED, _MILD, ["--feed=orders"], "sh", "-c", 'trap "" TERM; exec "$@"', "sh", *_RELAY)
    assert list(_failures(outcome)) == ["unstoppable"]
    assert _status(outcome, "each input has its output") == "not_checked"


@pytest.mark.parametrize(("bug", "code"), [("none", _PASSED), ("commits-outside", _FAILED), ("uses-the-clock", 2)])
def test_the_baseline_option_compares_the_output_with_a_run_without_faults(
    run: Run, workspace: Path, bug: str, code: int
) -> None:
    (workspace / "input").write_text("".join(f"key-{number % 7}\torder {number}\n" for number in range(2000)))
    outcome = run(code, "kill app for 1s", ["--feed=orders=input", "--topic=invoices", "--baseline"], *_RELAY, bug)
    assert any("two runs without faults already differ" in gap for gap in outcome["gaps"]) == (code == _NO_VERDICT)


def test_input_and_output_records_are_matched_by_an_avro_field(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoices:exactly-once:header=id,json=id", "--schema-registry"]
    run(_PASSED, _MILD, options, *_RELAY)


def test_a_chaos_run_has_no_verdict_if_its_checks_match_nothing_or_cannot_run(run: Run) -> None:
    options = ["--feed=orders", "--expect=orders:invoice:exactly-once", "--check=./missing"]
    unrun, unmatched = run(_NO_VERDICT, _MILD, options, *_RELAY)["gaps"]
    assert "matches nothing" in unmatched and "could not run" in unrun


@pytest.mark.quick
@pytest.mark.parametrize(("options", "message"), [
    (["--allow=duplicate"], "the kinds are lost, duplicated"),
    (["--allow=lost", "--deny=lost"], "both allowed and denied"),
    (["--baseline"], "add --feed"),
    (["--baseline", "--feed=orders", "--check=true"], "cannot be used with"),
    (["--check="], "is empty"),
    (["--reset=echo no database; exit 3"], "--reset exited with code 3: no database"),
    (["--faults=poison"], "needs --feed"),
    ([f"--feed=orders={os.devnull}"], "no records"),
])
def test_ottla_chaos_refuses_a_wrong_option(run: Run, options: list[str], message: str) -> None:
    assert message in run(_NO_VERDICT, None, [*options, "--binary=/missing"], "true")


def test_a_chaos_run_with_several_seeds_writes_a_junit_xml_report(run: Run, workspace: Path) -> None:
    options = ["--feed=orders", "--seeds=2", "--faults=lost-ack", "-d1s", "--check=mkdir '<once>'"]
    assert [outcome["verdict"] for outcome in run(_FAILED, None, options, *_RELAY)] == ["passed", "failed"]
    cases = ElementTree.parse(workspace / "ottla-chaos.xml").iter("testcase")
    assert [(case.get("name"), case[0].tag) for case in cases] == [("seed 1", "system-out"), ("seed 2", "failure")]


@pytest.mark.quick
@pytest.mark.parametrize(("options", "report"), [([], "ottla-chaos.html"), (["--seeds=2"], "ottla-chaos.xml")])
def test_an_unfinished_chaos_run_does_not_leave_the_report_of_an_earlier_run(
    binary: Path, workspace: Path, options: list[str], report: str
) -> None:
    (workspace / report).write_text("PASSED")
    subprocess.run([binary, "chaos", "--binary=/missing", *options], cwd=workspace, capture_output=True, check=False)
    text = (workspace / report).read_text()
    assert "PASSED" not in text and "the run did not finish" in text


def test_chaos_serve_requires_its_token_and_exits_when_stdin_closes(binary: Path, workspace: Path) -> None:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([binary, "chaos", "--serve"], cwd=workspace, **pipes) as process:
        ready = json.loads(process.stdout.readline())
        for token, line, status in [("x", "kill 1 for 1s", 401), (ready["token"], "kill 9 for 1s", 400)]:
            headers = {"Authorization": f"Bearer {token}"}
            with pytest.raises(urllib.error.HTTPError, match=str(status)):
                urllib.request.urlopen(urllib.request.Request(ready["url"] + "/faults", line.encode(), headers))
    assert process.returncode == _NO_VERDICT


@pytest.mark.kafka_home
def test_the_java_example_of_a_chaos_test_passes(binary: Path, workspace: Path) -> None:
    command = [*java.command(_EXAMPLES / "Failover.java"), binary]
    subprocess.run(command, cwd=workspace, check=True)


@pytest.mark.docker
@pytest.mark.timeout(1500)
def test_a_compose_service_runs_again_after_a_chaos_run_has_tested_it(run: Run, binary: Path, workspace: Path) -> None:
    containers.build_image(binary)
    # The pipe is the bug: the consumer commits what the producer has not sent.
    script = "trap exit TERM; ottla consume orders -g app --from-beginning -b $$B | ottla produce invoices -b $$B &wait"
    # A copy runs only if it has the service's restrictions.
    script = f"grep -q 'NoNewPrivs:.1' /proc/self/status && [ ! -w /etc/kafka ] || exit 9; {script}"
    service = {"image": containers.IMAGE, "entrypoint": ["sh", "-c", script], "environment": {"B": "broker-1:19091"}}
    service |= {"security_opt": ["no-new-privileges:true"], "cap_drop": ["ALL"], "read_only": True, "tmpfs": ["/tmp"]}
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
