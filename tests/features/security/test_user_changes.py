"""A SCRAM user is created again, or gets another password in `ottla.scram.initial.users`."""

from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka.admin import ScramMechanism, UserScramCredentialDeletion

from features.security.listeners import PASSWORD, Listeners, Session, upsertion
from harness import topics
from harness.credentials import Credentials, settings
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.waiting import until

pytestmark = pytest.mark.full
Start = Callable[..., OttlaProcesses]
_SCRAM, _KEY = "SCRAM-SHA-512", "ottla.scram.initial.users"
_UNUSED = "the user has another password than the one in ottla.scram.initial.users"


def _users(**passwords: str) -> dict[str, str]:
    return {_KEY: ",".join(f"{_SCRAM}=[name={name},password={password}]" for name, password in passwords.items())}


def _with_scram_listeners(start_cluster: Start, extra: dict[str, str]) -> tuple[OttlaProcesses, dict[int, int]]:
    """Starts a controller and two brokers, and returns the ports of their SCRAM listeners by broker."""
    cluster = start_cluster({"sasl.enabled.mechanisms": _SCRAM} | extra, brokers=2, controllers=1)
    ports = {broker: free_block(1) for broker in cluster.broker_ids}
    for broker, port in ports.items():
        both = f"PLAINTEXT://127.0.0.1:{cluster.address(broker)[1]},CLIENT://127.0.0.1:{port}"
        cluster.restart_with(broker, {
            "listeners": both, "advertised.listeners": both,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        })
    return cluster, ports


def _logs_in(port: int, user: str, password: str) -> bool:
    with Session(port, None) as session:
        return session.login(_SCRAM, user, password) == 0


def test_a_broker_that_missed_a_deletion_ends_the_sessions_of_the_recreated_user(start_cluster: Start) -> None:
    cluster, ports = _with_scram_listeners(start_cluster, _users(leaked=PASSWORD, rotated=PASSWORD))
    sessions = {user: Session(ports[2], None) for user in ("leaked", "rotated")}
    assert [session.login(_SCRAM, user) for user, session in sessions.items()] == [0, 0]
    admin = topics.admin("{}:{}".format(*cluster.address(1)))
    cluster.pause(2)
    until("the fencing of broker 2", 30, lambda: 2 not in admin.list_topics(timeout=30).brokers)
    deletion = UserScramCredentialDeletion("leaked", ScramMechanism.SCRAM_SHA_512)
    for change in (deletion, upsertion("leaked", _SCRAM, "new"), upsertion("rotated", _SCRAM, "new")):
        for future in admin.alter_user_scram_credentials([change]).values():
            future.result(30)
    cluster.resume(2)
    until("the new password", 30, lambda: _logs_in(ports[2], "rotated", "new"))
    assert [session.is_served() for session in sessions.values()] == [False, True]


def test_a_changed_initial_password_takes_effect_and_a_broker_with_the_old_one_does_not_undo_it(
    start_cluster: Start,
) -> None:
    def check(*expected: str) -> None:
        for port in ports.values():
            until(f"the passwords {expected}", 10, lambda port=port: accepted(port) == expected)

    def accepted(port: int) -> tuple[str, ...]:
        return tuple(password for password in ("old", "new") if _logs_in(port, "admin", password))

    cluster, ports = _with_scram_listeners(start_cluster, _users(admin="old"))
    check("old")
    for broker, password, expected in ((1, "new", "new"), (2, "old", "new"), (1, "old", "new"), (2, "new", "new")):
        cluster.restart_with(broker, _users(admin=password))
        check(expected)


def test_a_changed_initial_password_does_not_undo_a_request(start_cluster: Start) -> None:
    listeners = Listeners({"CLIENT": "SASL_PLAINTEXT"})
    server = listeners.settings | {"sasl.enabled.mechanisms": _SCRAM}
    cluster = start_cluster(server | _users(changed="old", deleted="old"), brokers=1)
    listeners.alter_user(upsertion("changed", _SCRAM, "requested"))
    listeners.alter_user(UserScramCredentialDeletion("deleted", ScramMechanism.SCRAM_SHA_512))
    assert _UNUSED not in cluster.log(1)
    cluster.restart_with(1, _users(changed="new", deleted="new"))
    logins = [("changed", "requested"), ("changed", "new"), ("deleted", "new")]
    assert [_logs_in(listeners.ports["CLIENT"], *login) for login in logins] == [True, False, False]
    assert _UNUSED in cluster.log(1)


def test_a_changed_initial_password_does_not_lock_out_the_nodes(
    start_cluster: Start, binary: Path, workspace: Path
) -> None:
    server = settings(Credentials(binary, workspace).generate(), "SASL_PLAINTEXT")
    cluster = start_cluster(server, brokers=2, controllers=1)
    cluster.restart_with(1, _users(node="new"))
    cluster.wait_logged(1, "switch them to a new user", 10)
    cluster.restart_with(2, {})
