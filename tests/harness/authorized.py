"""One node with an authorizer. Ottla and Apache Kafka start from the same `server.properties`."""

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from harness import kafka, requests
from harness.cli import Cli
from harness.codec import Client, Message, errors
from harness.local import LocalCluster, run_directory
from harness.ports import free_block
from harness.process import Process
from harness.waiting import until

#: The fixture `set_quota`, which takes the entity, the key and the value.
SetQuota = Callable[[dict[str, str | None], str, float], None]
USERS = ("admin", "alice", "bob", "no_acl", "wrong_resource", "wrong_operation", "deny", "prefix", "allow")
_LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret"'


class AuthorizedNode(LocalCluster):
    """A combined node with a SASL listener, a listener for anonymous clients, and the super user `admin`."""

    name = "node with an authorizer"
    node_ids = broker_ids = (1,)
    admin: Client

    def __init__(self, target: str, binary: Path, extra: Mapping[str, str] | None = None) -> None:
        super().__init__(run_directory("authorizer"))
        self.is_kafka, self.binary = target == "kafka", binary
        self._port = port = free_block(4)
        self.bootstrap, self.http = f"127.0.0.1:{port}", ("127.0.0.1", port + 3)
        jaas = _LOGIN + "".join(f' user_{user}="{user}-secret"' for user in USERS) + ";"
        self._config = self.directory / "server.properties"
        self._config.write_text(f"""
            process.roles=broker,controller
            node.id=1
            log.dirs={self.data_dir(1)}
            controller.quorum.voters=1@127.0.0.1:{port + 2}
            listeners=USERS://{self.bootstrap},GUESTS://127.0.0.1:{port + 1},CONTROLLER://127.0.0.1:{port + 2}
            http.listener=127.0.0.1:{port + 3}
            listener.security.protocol.map=USERS:SASL_PLAINTEXT,GUESTS:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
            controller.listener.names=CONTROLLER
            inter.broker.listener.name=USERS
            sasl.enabled.mechanisms=PLAIN
            sasl.mechanism.inter.broker.protocol=PLAIN
            sasl.mechanism.controller.protocol=PLAIN
            listener.name.users.plain.sasl.jaas.config={jaas}
            listener.name.controller.plain.sasl.jaas.config={jaas}
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
            super.users=User:admin
            offsets.topic.num.partitions=1
            offsets.topic.replication.factor=1
            transaction.state.log.num.partitions=1
            transaction.state.log.replication.factor=1
            transaction.state.log.min.isr=1
            share.coordinator.state.topic.num.partitions=1
            share.coordinator.state.topic.replication.factor=1
            share.coordinator.state.topic.min.isr=1
            group.initial.rebalance.delay.ms=0
        """ + "".join(f"{key}={value}\n" for key, value in (extra or {}).items()))

    def start(self) -> None:
        self.began = time.monotonic()
        if self.is_kafka:
            kafka.tool(kafka.kafka_home(), "kafka-storage.sh", "format", "-t", "authorizer", "-c", self._config)
        self.restart(1)

    def start_node(self, node: int) -> None:
        command, environment = [self.binary, "server", "--config"], dict(os.environ)
        if self.is_kafka:
            command = [kafka.kafka_home() / "bin/kafka-server-start.sh"]
            environment |= kafka.QUICK_JVM | {"KAFKA_HEAP_OPTS": "-Xmx512M"}
        self._processes[node] = Process.spawn([*command, self._config], self.log_path(node), environment)

    def is_serving(self, node: int) -> bool:
        try:
            self.connect("ANONYMOUS")
            self.admin = self.connect("admin", "admin")
        except OSError:
            return False
        return True

    def active_controller(self) -> int:
        return 1

    def is_idle(self) -> bool:
        """Returns whether the node uses next to no CPU for a second."""
        before = self.cpu_seconds()
        time.sleep(1)
        return self.cpu_seconds() - before < 0.05

    def connect(self, user: str, client_id: str = "test", source: str = "127.0.0.1") -> Client:
        """Opens a connection as one of `USERS`, or as ANONYMOUS."""
        client = Client(("127.0.0.1", self._port + (user == "ANONYMOUS")), client_id, source)
        if user != "ANONYMOUS":
            client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
            client.succeed("SaslAuthenticate", 1, AuthBytes=f"\0{user}\0{user}-secret")
        return client

    def count_acls(self, **filters: object) -> int:
        """Returns the number of ACLs that match a filter."""
        found = self.admin.succeed("DescribeAcls", 3, **requests.ALL_ACLS | filters)
        return sum(len(resource["Acls"]) for resource in found["Resources"])

    def set_acls(self, *acls: Message) -> None:
        """Replaces all ACLs. Kafka applies changes after it responds, so this waits for them."""
        self.admin.succeed("DeleteAcls", 3, Filters=[requests.ALL_ACLS])
        until("no ACLs", 10, lambda: self.count_acls() == 0)
        self.admin.succeed("CreateAcls", 3, Creations=acls)
        until("the new ACLs", 10, lambda: self.count_acls() == len(acls))

    def ensure_topic(self, name: str) -> bytes:
        """Creates a topic unless it exists, waits until it is readable, and returns its id."""
        (created,) = self.admin.call("CreateTopics", 7, **requests.create_topic(name))["Topics"]
        if created["ErrorCode"]:
            (created,) = self.admin.succeed("Metadata", 12, Topics=[dict(Name=name)])["Topics"]
        self.retry("Fetch", 13, requests.fetch(name, created["TopicId"]))
        return created["TopicId"]

    def retry(self, api: str, version: int, request: Message) -> None:
        """Repeats a request as `admin` until it succeeds."""
        until(api, 30, lambda: not errors(self.admin.call(api, version, **request)))

    def tool(self, name: str, *arguments: str) -> str:
        """Runs one of Kafka's tools as `admin`."""
        connection = ["--bootstrap-server", self.bootstrap, "--command-config", self.admin_cli().config]
        return kafka.tool(kafka.kafka_home(), name, *connection, *arguments)

    def admin_cli(self) -> Cli:
        """Returns a command line that logs in as `admin`."""
        config = self.directory / "admin.properties"
        config.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={_LOGIN};\n")
        return self.cli.with_config(config)
