"""Stream the flights with TLS, SCRAM and ACLs, while nodes fail and their certificate is rotated."""

import argparse
import atexit
import json
import os
import shutil
import sys
from functools import partial

from examples.flights import faults
from examples.flights.group import NAME
from examples.flights.job import TOPIC, client_files, job
from examples.flights.member import SECURITY_VARIABLE
from harness import containers, http, recorded, scenario, target, topics
from harness.cli import Cli
from harness.cluster import Cluster, Violation
from harness.console import Console
from harness.credentials import Credentials
from harness.history import History, require_verifier
from harness.local import run_directory
from harness.waiting import until

_USER = "flights"


def main() -> int:
    parser = argparse.ArgumentParser(prog="examples.flights.secure", description=__doc__)
    target.add_arguments(parser)
    parser.add_argument("--duration", type=float, default=90.0, help="seconds to spend producing (default: 90)")
    arguments = parser.parse_args()
    if arguments.target == "kafka":
        parser.error("this needs an Ottla target")
    require_verifier()
    console, secured = Console(), Secured(arguments)
    cluster = secured.cluster

    def run() -> None:
        secured.create_user(TOPIC)
        console.step("created a SCRAM user with ACLs for one topic; all clients use SASL_SSL")
        with client_files() as directory, History(directory / "flights.jsonl") as history:
            history.begin("flights", [fault.description for fault in faults.SCHEDULE], recorded.OUTAGE_EVENTS)
            inject = partial(faults.run, cluster, TOPIC, console, history, secured.rotate)
            violations = job(cluster.bootstrap, arguments.duration, console, directory, history, inject)
            console.step("verifying the history")
            if violations := violations + recorded.violations(history):
                raise Violation(violations)

    return scenario.play(console, cluster, f"flights on {cluster.name}, secured", run)


class Secured:
    """A secured cluster. It configures all Kafka and HTTP clients of this process and its children."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self._binary = arguments.binary
        target.require_binary(self._binary)
        self._credentials = Credentials(self._binary, run_directory("credentials"))
        atexit.register(shutil.rmtree, self._credentials.directory, ignore_errors=True)
        if arguments.target == "compose":
            containers.build_image(self._binary)
            compose = containers.SecuredContainers(self._credentials)
            self.cluster: Cluster = compose
            self._renew = compose.renew_certificate
        else:
            self._renew = self._credentials.generate
            self.cluster = target.make(arguments, self._renew().server())
            http.TLS = self._credentials.context()

    def create_user(self, topic: str) -> None:
        """Creates a user that may use only the demo's topic and groups, and makes all clients log in as that user."""
        admin = Cli(self._binary, self.cluster.bootstrap, self._credentials.admin)
        password = admin.run("user set", _USER).out.strip()
        admin.run("acl add", _USER, "create,write,read", "--topic", topic)
        admin.run("acl add", _USER, "read", "--group", NAME, "--group", "reader-", "--prefixed")
        topics.CLIENT.update(self._credentials.librdkafka() | {"sasl.username": _USER, "sasl.password": password})
        os.environ[SECURITY_VARIABLE] = json.dumps({
            "security_protocol": "SASL_SSL", "sasl_mechanism": "SCRAM-SHA-256", "sasl_plain_username": _USER,
            "sasl_plain_password": password, "ssl_cafile": str(self._credentials.ca),
        })

    def rotate(self) -> None:
        """Replaces the nodes' key and certificate, and waits until every node presents the new one."""
        def served() -> set[bytes | None]:
            return set(map(self._credentials.served_certificate, self.cluster.bootstrap.split(",")))

        old = served()
        self._renew()
        until("every node presents the new certificate", 30, lambda: not served() & old, poll_s=0.2)


if __name__ == "__main__":
    sys.exit(main())
