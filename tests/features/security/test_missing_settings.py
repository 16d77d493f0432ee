"""A setting that is missing, or that Kafka ignores, opens nothing. `ottla server --check` finds the same errors."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from features.security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from features.security.listeners import AUTHENTICATION_FAILED, PASSWORD, Listeners
from harness.cli import Cli
from harness.credentials import plain_users
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.process import Process
from harness.security import Pki, jaas
from harness.waiting import until

pytestmark = pytest.mark.full

_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
_SASL = {
    "listeners": "SASL_PLAINTEXT://127.0.0.1:9092", "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN", **plain_users("SASL_PLAINTEXT", "node"),
}
_CLIENT = (
    "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=node -X sasl.password=node-secret"
)


def _write(file: Path, settings: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return file


@contextmanager
def _serving(log: Path, *command: str | Path) -> Iterator[None]:
    """Runs a node until the block ends, and then stops it gracefully."""
    log.write_text("")
    node = Process.spawn(command, log)
    try:
        until("the node is ready", 60, lambda: " ready nodes=" in log.read_text() or not node.alive)
        assert node.alive, log.read_text()
        yield
    finally:
        node.signal(signal.SIGTERM)
        node.wait(60)


def _refusal(binary: Path, *options: object, code: int = 2) -> str:
    """Returns the error of a start, which `--check` must report too."""
    start, check = (Cli(binary, limit_s=20).run(line, *options, code=code) for line in ("server", "server --check"))
    assert start.err.partition("ottla: ")[2] == check.err.partition("ottla: ")[2] != ""
    return start.err


def _open_to_others(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.stat().st_mode & 0o007]


def _contents(directory: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in directory.rglob("*")}


@pytest.fixture
def machine(binary: Path) -> Iterator[Path]:
    """Gives the test an empty /tmp, /var/lib and /home, and returns a binary that every user may run.

    The fixtures' directories may be hidden from then on.
    """
    with binary.open("rb") as source:
        for directory in ("/var/lib", "/home", "/tmp"):
            subprocess.run(["mount", "-t", "tmpfs", "none", directory], check=True)
        with open("/home/ottla", "wb") as copy:
            shutil.copyfileobj(source, copy)
    os.chmod("/home/ottla", 0o755)
    os.mkdir("/home/a")
    os.chown("/home/a", 65534, 65534)
    os.umask(0o022)
    yield Path("/home/ottla")
    subprocess.run(["umount", "--lazy", "/var/lib", "/home", "/tmp"], check=True)


@pytest.mark.isolated("net", "mount")
@pytest.mark.parametrize(("user", "data"), [((), "/var/lib/ottla"), (_NOBODY, "/home/a/.local/share/ottla")])
def test_a_node_without_settings_serves_only_this_machine_from_a_lasting_private_directory(
    machine: Path, user: tuple[str, ...], data: str
) -> None:
    cli = Cli(machine, "localhost:9092")
    with _serving(Path("/home/log"), *user, "env", "HOME=/home/a", machine, "server"):
        cli.run("topic create orders")
        cli.fill("orders", 3)
        sockets = subprocess.run(["ss", "-Hltn"], capture_output=True, text=True, check=True).stdout.splitlines()
        hosts = {line.split()[3].rpartition(":")[0] for line in sockets}
        assert len(sockets) >= 3 and hosts <= {"127.0.0.1", "[::1]"}, sockets
    assert list(Path(data).glob("orders-0/*.log")) and not list(Path("/tmp").iterdir())
    assert not Path(data).stat().st_mode & 0o007 and not _open_to_others(Path(data))


@pytest.mark.isolated("net", "mount")
def test_data_in_the_old_default_directory_stops_the_start_with_the_command_that_moves_it(machine: Path) -> None:
    cli, log = Cli(machine, "localhost:9092"), Path("/home/log")
    with _serving(log, machine, "server", "--override=log.dirs=/tmp/kafka-logs"):
        cli.run("topic create orders")
        lines = cli.fill("orders", 3)
    move = _refusal(machine, code=1).splitlines()[-1]
    assert not Path("/var/lib/ottla").exists()
    subprocess.run(["sh", "-c", move], check=True)
    with _serving(log, machine, "server"):
        assert cli.lines("orders") == lines
    # What a rollback leaves behind: the earlier release starts empty in the old directory.
    with _serving(log, machine, "server", "--override=log.dirs=/tmp/kafka-logs"):
        pass
    refusal = _refusal(machine, code=1)
    assert "both hold a node's data" in refusal and "mv " not in refusal


def test_what_a_node_creates_is_closed_to_other_users_but_not_to_its_group(binary: Path, workspace: Path) -> None:
    root, port = workspace / "root", free_block(1)
    (root / "given").mkdir(parents=True)
    (root / "given").chmod(0o750)
    file = _write(workspace / "server.properties", {
        "listeners": f"PLAINTEXT://127.0.0.1:{port}", "http.listener": "", "log.dirs": f"{root}/given,{root}/new/logs",
        "metadata.log.dir": root / "metadata", "ottla.journal.dir": root / "journal",
        "ottla.remote.storage.url": f"file://{root}/bucket", "ottla.backup.interval.ms": 1000,
    })
    ottla, cli = ("sh", "-c", 'umask 002 && exec "$@"', "-", binary), Cli(binary, f"127.0.0.1:{port}")
    subprocess.run([*ottla, "kafka-storage", "format", "-t", "a", "-c", file], check=True)
    subprocess.run([*ottla, "dev-credentials", root / "credentials"], check=True, stdout=subprocess.DEVNULL)
    with _serving(workspace / "log", *ottla, "server", "--config", file):
        cli.run("topic create orders --partitions 2")
        cli.fill("orders", 3)
        until("a restore point", 60, lambda: list(root.glob("bucket/points/*-complete")))
    subprocess.run([*ottla, "clone", "--config", file, "--override=cluster.id=b", "--execute"], check=True)
    assert not _open_to_others(root)
    assert {path.stat().st_mode & 0o777 for path in root.glob("**/orders-?")} == {0o770}


@pytest.mark.isolated("net")
def test_a_node_that_needed_a_login_is_not_opened_by_the_loss_of_its_settings(binary: Path, workspace: Path) -> None:
    file, data, log = _write(workspace / "server.properties", _SASL), workspace / "data", workspace / "log"
    cli, directory = Cli(binary, "127.0.0.1:9092"), f"--override=log.dirs={data}"
    with _serving(log, binary, "server", "--config", file, directory):
        cli.run(f"topic create orders {_CLIENT}")
        lines = cli.fill("orders", 3, *_CLIENT.split())
        assert "was served with TLS or SASL" in cli.run("server --check", directory, code=2).err
    before = _contents(data)
    assert "sets nothing" in _refusal(binary, "--config", _write(file, {}), directory)
    for options in ([], ["--config", _write(file, {"num.partitions": 3})]):
        assert "was served with TLS or SASL" in _refusal(binary, *options, directory)
    assert _contents(data) == before
    # The operator asks for an open listener, and after that the default one opens nothing new.
    for options in (["--override=listeners=PLAINTEXT://127.0.0.1:9092"], []):
        with _serving(log, binary, "server", directory, *options):
            assert cli.lines("orders") == lines


@pytest.mark.isolated("net")
def test_a_broker_without_a_controller_role_is_not_opened_either(binary: Path, workspace: Path) -> None:
    quorum = {
        "controller.quorum.voters": "1@127.0.0.1:9093", "controller.listener.names": "CONTROLLER", "http.listener": "",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
    }
    controller = _write(workspace / "controller.properties", quorum | {
        "process.roles": "controller", "node.id": 1, "listeners": "CONTROLLER://127.0.0.1:9093",
        "log.dirs": workspace / "controller",
    })
    broker = quorum | {"process.roles": "broker", "node.id": 2, "log.dirs": workspace / "broker"}
    file, log = workspace / "broker.properties", workspace / "broker.log"
    implied = broker | {"advertised.listeners": "PLAINTEXT://127.0.0.1:9092"}
    with _serving(workspace / "controller.log", binary, "server", "--config", controller):
        for settings in (implied, implied, broker | _SASL):
            with _serving(log, binary, "server", "--config", _write(file, settings)):
                pass
        for _ in range(2):
            refusal = Cli(binary, limit_s=20).run("server --config", _write(file, implied), code=2)
            assert "was served with TLS or SASL" in refusal.err


def test_lines_that_kafka_ignores_admit_nobody(binary: Path, tmp_path: Path) -> None:
    (tmp_path / "jaas").write_text(f"KafkaServer {{ {jaas('PLAIN', user_alice=PASSWORD)} }};")
    (tmp_path / "other").write_text(f"KafkaServer {{ {jaas('PLAIN', user_carol=PASSWORD)} }};")
    listeners = Listeners({"CLIENT": "SASL_PLAINTEXT"})
    settings = listeners.settings | {
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", "java.security.auth.login.config": str(tmp_path / "jaas"),
        "listener.name.client.sasl.jaas.config": jaas("PLAIN", user_bob=PASSWORD),
        "listener.name.client.java.security.auth.login.config": str(tmp_path / "other"),
        "listener.name.client.ottla.scram.initial.users": f"SCRAM-SHA-256=[name=dave,password={PASSWORD}]",
    }
    with OttlaProcesses(binary, brokers=1, extra=settings) as cluster:
        logins = [("PLAIN", "alice"), ("PLAIN", "bob"), ("PLAIN", "carol"), ("SCRAM-SHA-256", "dave")]
        assert [listeners.connect("CLIENT").login(*login) for login in logins] == [0, *[AUTHENTICATION_FAILED] * 3]
        assert "listener.name.client.sasl.jaas.config: is ignored" in cluster.log(1)


@pytest.mark.parametrize(("missing", "remedy"), [
    ("sasl.oauthbearer.expected.issuer", "sasl.oauthbearer.allow.unverified.issuer=true"),
    ("sasl.oauthbearer.expected.audience", "sasl.oauthbearer.allow.unverified.audience=true"),
    ("authorizer.class.name", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
])
def test_a_security_setting_whose_absence_admits_more_is_required(
    binary: Path, tmp_path: Path, missing: str, remedy: str
) -> None:
    port = free_block(2)
    settings = {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{port + 1}", "http.listener": "",
        "log.dirs": tmp_path / "data", "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": IdentityProvider(tmp_path).jwks.as_uri(),
        "sasl.oauthbearer.expected.issuer": ISSUER, "sasl.oauthbearer.expected.audience": AUDIENCE,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:a",
    }
    del settings[missing]
    file = _write(tmp_path / "server.properties", settings)
    assert remedy in _refusal(binary, "--config", file)
    Cli(binary).run("server --check --config", file, "--override", remedy)


def test_a_check_reports_the_errors_of_a_start_and_changes_nothing(binary: Path, pki: Pki, tmp_path: Path) -> None:
    listeners, cli = Listeners({"CLIENT": "SASL_SSL"}), Cli(binary, limit_s=20)
    settings = listeners.settings | pki.settings(pki.issue("broker")) | plain_users("CLIENT", "alice")
    with OttlaProcesses(binary, brokers=1, extra=settings | {"sasl.enabled.mechanisms": "PLAIN"}) as cluster:
        file, data, new = cluster.config_path(1), cluster.data_dir(1), tmp_path / "new"
        assert cli.run("server --check --config", file).out == "The configuration is valid.\n"
        assert cluster.is_serving(1)
        cluster.stop(1)
        before = _contents(data)
        cli.run("server --check --config", file)
        cli.run("server --check --config", file, f"--override=log.dirs={new}/logs",
                f"--override=ottla.journal.dir={new}/journal", f"--override=ottla.remote.storage.url=file://{new}/b")
        for setting, code, reason in [
            ("num.partitions=none", 2, "not of type int"),
            (f"ssl.keystore.location={tmp_path}/absent", 2, "No such file"),
            ("listener.name.client.plain.sasl.jaas.config=a required", 2, "semicolon"),
            ("cluster.id=other", 1, "belongs to cluster"),
            (f"log.dirs={file}", 1, str(file)),
            ("ottla.remote.storage.url=s3://user@bucket", 2, "must not hold credentials"),
        ]:
            assert reason in _refusal(binary, "--config", file, "--override", setting, code=code)
        assert _contents(data) == before and not new.exists()
