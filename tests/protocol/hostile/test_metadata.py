"""A small node refuses more metadata before it runs out of memory (guarantee `bounded-resources`)."""

from pathlib import Path

import pytest

from harness import cgroups
from harness.codec import Client, Message, errors
from harness.codes import Code
from harness.ottla import Launch, OttlaProcesses

pytestmark = [pytest.mark.full, pytest.mark.root]

_AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


def _add_acls(client: Client, first: int) -> Message:
    read = dict(ResourceType=2, ResourcePatternType=3, Host="*", Operation=3, PermissionType=3)
    acls = [read | dict(ResourceName=f"t{n}", Principal=f"User:u{n}") for n in range(first, first + 1000)]
    return client.call("CreateAcls", 2, Creations=acls)


def _add_users(client: Client, first: int) -> Message:
    secret = dict(Mechanism=1, Iterations=4096, Salt=bytes(32), SaltedPassword=bytes(32))
    users = [secret | dict(Name=f"u{n}") for n in range(first, first + 1000)]
    return client.call("AlterUserScramCredentials", 0, Deletions=[], Upsertions=users)


def _add_quotas(client: Client, first: int) -> Message:
    ops = [dict(Key="producer_byte_rate", Value=1024.0, Remove=False)]
    entities = ([dict(EntityType="user", EntityName=f"u{n}")] for n in range(first, first + 1000))
    return client.call("AlterClientQuotas", 1, Entries=[dict(Entity=entity, Ops=ops) for entity in entities])


def test_a_node_of_256_mib_survives_as_many_acls_users_and_quotas_as_it_accepts(binary: Path) -> None:
    cluster = OttlaProcesses(binary, brokers=1, extra=_AUTHORIZER)
    with cgroups.container(256) as prefix:
        cluster.launch[1] = Launch(prefix)
        with cluster:
            with Client(cluster.address(1), limit_s=120) as client:
                for add, resource in ((_add_acls, "acl"), (_add_users, "scram_user"), (_add_quotas, "quota")):
                    count = 0
                    while not errors(response := add(client, count)):
                        count += 1000
                    assert errors(response) == {Code.POLICY_VIOLATION} and f"{resource}_bytes" in str(response)
                    assert count >= 4000, resource
            for listing in ("acl list", "user list", "quota list"):
                cluster.cli.run(listing)
            cluster.kill(1)
            cluster.restart(1)
            cluster.cli.run("user delete u1 --yes")
            cluster.cli.run("topic create orders")
