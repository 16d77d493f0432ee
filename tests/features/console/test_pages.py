"""The pages show what Kafka clients did, and Kafka clients see what the forms changed."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaException, ShareConsumer
from confluent_kafka.admin import ConfigResource, NewTopic

from features.console import data
from harness import topics
from harness.clients import librdkafka
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.protocol import queues
from harness.protocol.brokers import Brokers
from harness.waiting import until

pytestmark = pytest.mark.full
SETTINGS = REGISTRY | {
    "offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3",
    "ottla.metrics.sample.interval.ms": "500",
}


@pytest.mark.quick
def test_every_section_of_the_console_loads(site: Site) -> None:
    page = site.wait("", "The cluster is healthy.")
    assert sorted(page.column("Role", "#quorum")) == ["active", "standby", "standby"]
    for label in ("Brokers", "Topics", "Groups", "Schemas", "Transactions", "Security", "ACLs", "Quotas"):
        page = page.follow(label)
        assert page.status == 200 and label in page.texts("[aria-current]")
    for path in ("topics/missing", "groups/view?id=missing", "registry/view?subject=missing", "brokers/9", "brokers/x"):
        assert site.get(path).status == 404


@pytest.mark.quick
def test_a_misspelled_list_filter_is_an_error(site: Site) -> None:
    for path in (
        "topics?typo=1", "topics?show=typo", "groups?typo=1", "groups?type=typo", "groups?sort=typo", "registry?typo=1",
        "groups/reset?id=g&typo=1", "groups/reset?id=g&to=typo", "transactions?typo=1", "security/acls?typo=1",
        "topics?sort=name&order=typo", "brokers?sort=typo", "brokers/1?show=typo",
    ):
        page = site.get(path)
        assert page.status == 400 and "“typo”" in page.text, path


@pytest.mark.quick
def test_a_topic_is_created_changed_and_deleted(site: Site, shared_cluster: OttlaProcesses) -> None:
    admin = topics.admin(shared_cluster.bootstrap)

    def retention() -> str:
        (configs,) = admin.describe_configs([ConfigResource("topic", "new")]).values()
        return configs.result(10)["retention.ms"].value

    form = site.get("topics").follow("Create topic")
    form = form.submit("Create topic", name="new", partitions=2, replicas=9, configs="retention.ms = 3600000")
    assert form.status == 400 and "INVALID_REPLICATION_FACTOR" in form.text
    page = form.submit("Create topic", replicas=3)
    assert page.column("Partition") == ["0", "1"] and retention() == "3600000"
    editor = page.follow("Settings").follow("Edit retention.ms")
    assert editor.submit("Save", value="soon").status == 400
    assert "7200000 2 h" in editor.submit("Save", value=7200000).text and retention() == "7200000"
    settings = editor.submit("Use the default")
    assert retention() == "604800000"
    data.produce(shared_cluster, "new", 5)
    page = settings.submit("Add partitions", partitions=3)
    assert page.column("End offset") == ["5", "0", "0"] and page.column("Size")[0] not in ("0 B", "–")
    assert settings.submit("Delete topic", confirm="other").status == 400 and topics.describe(admin, "new")
    assert settings.submit("Delete topic", confirm="new").status == 200
    assert "new" not in topics.describe_all(admin)


@pytest.mark.quick
def test_a_topic_is_emptied_unless_it_is_compacted(site: Site, shared_cluster: OttlaProcesses) -> None:
    topics.create(shared_cluster.bootstrap, "scratch", partitions=2)
    data.produce(shared_cluster, "scratch", 5)
    settings = site.get("topics/scratch/settings")
    assert settings.submit("Empty topic", confirm="other").status == 400
    assert site.get("topics/scratch").column("Start offset") == ["0", "0"]
    page = settings.submit("Empty topic", confirm="scratch")
    assert page.column("Start offset") == page.column("End offset") == ["5", "0"]
    site.wait("events", "delete records of scratch-0")
    site.post("topics/+new", name="table", **{"cleanup.policy": "compact"})
    page = site.post("topics/table/empty", confirm="table")
    assert page.status == 400 and "table is compacted" in page.text


@pytest.mark.quick
def test_an_offset_reset_applies_exactly_the_previewed_offsets(site: Site, shared_cluster: OttlaProcesses) -> None:
    data.lagging_group(shared_cluster, "billing", "invoices")
    page = site.get("groups/view", id="billing")
    assert page.column("Lag") == ["6"] and page.column("Lag in time")[0].endswith(" d")
    form = page.follow("Reset offsets")
    for to, value, expected in [("shift", -1, "3"), ("offset", 99, "10"), ("time", "2020-01-01T00:07", "7")]:
        assert form.submit("Preview", to=to, **{to: value}).column("New") == [expected]
    assert "read 4 records again and skip 0" in form.submit("Preview", to="earliest").text
    assert "No partition matches" in form.submit("Preview", partition=5).text
    preview = form.submit("Preview", to="latest")
    assert data.committed(shared_cluster, "billing") == [4]
    data.produce(shared_cluster, "invoices", 2)
    assert preview.submit("Apply these offsets").column("Lag") == ["2"]
    assert data.committed(shared_cluster, "billing") == [10]


def test_any_group_id_can_be_opened_and_deleted(site: Site, shared_cluster: OttlaProcesses) -> None:
    """redpanda-data/console#555 and #611, obsidiandynamics/kafdrop#380: links broke on reserved characters."""
    groups = ["a#b", "eu/orders", "50%:x&y=+", "..", '<b>"bold"</b>', "größe"]
    topics.create(shared_cluster.bootstrap, "names", partitions=1)
    for group in groups:
        librdkafka.commit(topics.admin(shared_cluster.bootstrap), group, "names", 0)
    for group in groups:
        page = site.wait("groups?topic=names", group).follow(group)
        page = page.follow("Reset offsets").submit("Preview").submit("Apply these offsets")
        assert page.texts("h1") == [group]
        assert group not in page.submit("Delete group").texts("td a")
        assert site.get(page.url).status == 404


def test_a_group_page_loads_after_one_of_its_topics_is_deleted(site: Site, shared_cluster: OttlaProcesses) -> None:
    """tchiotludo/akhq#216: offsets of a deleted topic made the group pages fail."""
    for topic in ("kept", "dropped"):
        data.lagging_group(shared_cluster, "survivor", topic)
    site.post("topics/dropped/delete", confirm="dropped")
    page = site.get("groups/view", id="survivor")
    assert page.column("Topic") == ["kept"]
    assert page.follow("Reset offsets").submit("Preview").column("Topic") == ["kept"]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_active_members_are_listed_and_prevent_an_offset_reset(
    site: Site, shared_cluster: OttlaProcesses, protocol: str
) -> None:
    """IBM/event-streams#139: an assigned partition without a committed offset made the page fail."""
    name = f"running-{protocol}"
    topics.create(shared_cluster.bootstrap, name, partitions=2)
    data.produce(shared_cluster, name, 3)
    settings = {"group.id": name, "enable.auto.commit": False, "group.protocol": protocol, "client.id": "worker"}
    with closing(Consumer({"bootstrap.servers": shared_cluster.bootstrap, **settings})) as consumer:
        consumer.subscribe([name])
        until("an assignment", 30, lambda: consumer.poll(0.1) or consumer.assignment())
        page = site.wait(f"groups?type={protocol}", name).follow(name)
        assert page.column("Client", "#partitions") == ["worker"] * 2
        assert (page.column("End offset", "#partitions"), page.column("Lag", "#partitions")) == (["3", "0"], ["–", "0"])
        assert page.texts("#lag") == ["≥ 0"] and "omits 1 partition with" in page.text
        site.wait(f"groups?q={name}", "≥ 0")
        assert "stop the group's consumers" in site.post("groups/reset", id=name, offsets=f"{name}:0:0").text


def test_the_offsets_of_a_share_group_can_be_reset(site: Site, shared_cluster: OttlaProcesses) -> None:
    topics.create(shared_cluster.bootstrap, "jobs", partitions=1)
    data.produce(shared_cluster, "jobs", 10)
    with closing(ShareConsumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": "queue"})) as consumer:
        consumer.subscribe(["jobs"])
        until("a start offset", 30, lambda: consumer.poll(0.2) or "jobs 0 10" in site.get("groups/view?id=queue").text)
    page = site.wait("groups?type=share", "Empty").follow("queue")
    page.follow("Reset offsets").submit("Preview", to="shift", shift=-3).submit("Apply these offsets")
    assert site.wait(page.url, "jobs 0 7").column("Lag") == ["3"]


def test_a_share_group_shows_its_traffic_and_dead_letter_topic(site: Site, shared_cluster: OttlaProcesses) -> None:
    for topic in ("tasks", "dlq.failed"):
        topics.create(shared_cluster.bootstrap, topic, partitions=1)
    configs = {queues.DEAD_LETTERS: "dlq.failed"}
    group = queues.create_group(Brokers(shared_cluster), configs)
    with closing(ShareConsumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": group})) as consumer:
        consumer.subscribe(["tasks"])

        def shows_traffic() -> bool:
            data.produce(shared_cluster, "tasks", 5)
            consumer.poll(0.2)
            return site.get("topics", q="tasks").column("Consumed/s")[-1] not in ("0 B", "–")

        until("consumed bytes", 60, shows_traffic)
    page = site.get("groups/view", id=group)
    assert page.texts("#dead-letters a") == ["dlq.failed"] and "Only the positions" in page.text
    assert page.texts("#dead-letters code") == ["errors.deadletterqueue.group.enable=true"]


def test_long_lists_are_filtered_and_paged_by_the_server(site: Site, shared_cluster: OttlaProcesses) -> None:
    """kafbat/kafka-ui#1776: pages were slow on large clusters."""
    names, admin = [f"paged-{number:02}" for number in range(30)], topics.admin(shared_cluster.bootstrap)
    for created in admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
        created.result(30)
    page = site.get("topics").submit("Filter", q="PAGED")
    assert (page.column("Name"), page.follow("Next").column("Name")) == (names[:25], names[25:])
    assert len(site.get().texts(".map figure")) == 12

    for name, count in (("paged-29", 1000), ("paged-27", 20), ("paged-03", 3)):
        data.produce(shared_cluster, name, count)
    page = page.follow("Records")
    assert page.column("Records")[:4] == ["1,000", "20", "3", "0"]
    assert page.texts("[aria-sort=descending]") == ["Records"]
    assert page.follow("Records").follow("Next").column("Name")[-3:] == ["paged-03", "paged-27", "paged-29"]
    assert page.submit("Filter", q="paged-0").column("Name")[0] == "paged-03"
    page = page.follow("Name").follow("Name")
    assert (page.column("Records")[0], page.column("Cleanup")[0]) == ("1,000", "delete")


@pytest.mark.quick
def test_a_broker_shows_its_replicas_and_configs(site: Site, shared_cluster: OttlaProcesses) -> None:
    topics.assign(shared_cluster.bootstrap, "placed", [[2, 1], [1, 2], [1, 3]])
    roles = sorted(site.get("brokers").column("Roles"))
    assert roles == ["broker, active controller", "broker, controller", "broker, controller"]
    page = site.get().follow("Broker 2").submit("Filter", q="placed")
    assert page.column("This replica", "#replicas") == ["leader", "in-sync"] and page.texts("#state") == ["up"]
    assert f":{shared_cluster.nodes[2].kafka_port}" in page.text and page.column("Free", "#disks")[0].endswith("B")
    assert page.submit("Filter", show="followed").column("Partition", "#replicas") == ["1"]
    configs = page.follow("Configs")
    node_id = configs.submit("Filter", q="node.id")
    assert (node_id.column("Value"), node_id.column("Source")) == (["2"], ["static"]) and node_id.texts(".help")[0]
    assert set(configs.submit("Filter", q="ssl.key.password").column("Value")) == {"hidden"}


def test_an_open_transaction_is_shown_on_the_pages_of_what_it_blocks(
    site: Site, shared_cluster: OttlaProcesses
) -> None:
    data.lagging_group(shared_cluster, "blocked", "payments")
    producer = data.open_transaction(shared_cluster, "stuck", "payments")
    data.produce(shared_cluster, "payments", 5)
    librdkafka.commit(topics.admin(shared_cluster.bootstrap), "reads-uncommitted", "payments", 12)
    page = site.wait("groups/view?id=blocked", "A transaction of stuck is open since")
    assert "payments-0 at offset 10" in page.text
    assert page.follow("See the transaction.").column("Transactional id") == ["stuck"]
    assert not site.get("groups/view?id=reads-uncommitted").texts(".blocking")
    messages = site.get("topics/payments/messages")
    assert "Read 10 of 10 offsets 6 more behind an open transaction" in messages.text
    assert "Read 16 of 16 offsets" in messages.follow("Show uncommitted").text
    producer.commit_transaction(30)
    until("no hint", 30, lambda: not site.get(page.url).texts(".blocking"))


def test_the_console_aborts_an_open_transaction(site: Site, shared_cluster: OttlaProcesses) -> None:
    topics.create(shared_cluster.bootstrap, "ledger", partitions=1)
    producer = data.open_transaction(shared_cluster, "transfer", "ledger")
    page = site.get("transactions", q="transfer")
    assert (page.column("State"), page.column("Partitions")) == (["Ongoing"], ["ledger-0"])
    assert page.submit("Abort").submit("Filter", q="transfer").column("State") == ["Empty"]
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(10)


def test_the_console_shows_the_difference_between_schema_versions(site: Site, shared_cluster: OttlaProcesses) -> None:
    data.register(shared_cluster, "orders-value", "id", "price")
    data.register(shared_cluster, "orders-value", "id", "total")
    page = site.get("registry").follow("orders-value")
    assert (page.texts("del"), page.texts("ins")) == (['"name": "price",'], ['"name": "total",'])
    assert str(2**63 - 1) in page.text
    assert page.submit("Compare", base=2, version=1).texts("ins") == page.texts("del")


def test_users_and_quotas_are_set_and_deleted(site: Site, shared_cluster: OttlaProcesses) -> None:
    admin = topics.admin(shared_cluster.bootstrap)
    page = site.get("security").submit("Save user", name="carol", password="secret")
    assert len(admin.describe_user_scram_credentials().result(10)["carol"].scram_credential_infos) == 2
    assert "No SCRAM users" in page.submit("Delete").text
    form = page.follow("Quotas")
    assert form.submit("Save quota", value=1).status == 400
    page = form.submit("Save quota", user="<default>", value=2048)
    assert page.texts("td")[:3] == ["user <default>", "producer_byte_rate", "2 KiB/s"]
    assert "No quotas" in page.submit("Delete").text
