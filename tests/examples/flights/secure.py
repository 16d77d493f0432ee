"""`--secure`: runs the demo with TLS, SCRAM and ACLs, and rotates the nodes' certificate under load."""

import argparse
import atexit
import json
import os
import shutil
import subprocess

from examples.flights.group import NAME
from examples.flights.member import SECURITY_VARIABLE
from harness import containers, http, target, topics
from harness.cluster import Cluster
from harness.credentials import Credentials
from harness.local import run_directory
from harness.waiting import until

_USER = "flights"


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
        password = self._ottla("user", "set", _USER).strip()
        self._ottla("acl", "add", _USER, "create,write,read", "--topic", topic)
        self._ottla("acl", "add", _USER, "read", "--group", NAME, "--group", "reader-", "--prefixed")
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

    def _ottla(self, *words: str) -> str:
        command = [self._binary, *words, "-b", self.cluster.bootstrap, "--command-config", self._credentials.admin]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout
