"""The table of workloads."""

from functools import partial

from bench.clients import steady
from bench.run import Run
from bench.workload import Workload
from bench.workloads import (
    acks_one,
    balancer,
    churn,
    commands,
    compaction,
    console,
    console_search,
    failover,
    groups,
    half_alive,
    isolation,
    keyed,
    lifecycle,
    light_load,
    mirror,
    neighbours,
    quiet_partitions,
    registry,
    rented,
    restarts,
    scrape,
    security,
    share,
    slowness,
    soak,
    system_calls,
    throughput,
    tiering,
    transactional_ids,
    transactions,
)
from bench.workloads.throughput import Requests, replay

_DEFAULTS = ("kafka", "ottla")
_NO_FSYNC = ("kafka", "ottla-no-fsync")
_BOTH_MODES = ("kafka", "ottla-no-fsync", "ottla")

_throughput = partial(
    Workload, setup=throughput.setup, systems=_DEFAULTS, warm_up=3, shares_cluster=True, suspends_others=True
)
_keyed = partial(
    Workload, setup=keyed.setup, systems=("kafka", "ottla-no-journal", "ottla"), warm_up=2, shares_cluster=True
)
_rented = partial(Workload, warm_up=1, shares_cluster=True, suspends_others=True, needs_namespaces=True)
_volume = partial(
    _rented, setup=rented.setup_volumes, systems=("kafka", "kafka-two-volumes", "ottla", "ottla-journal-volume")
)
_link = partial(_rented, systems=("kafka", "kafka-tuned", "ottla"))
_LINK_SETUPS = {milliseconds: partial(rented.setup_links, milliseconds) for milliseconds in (2, 30)}
_COMMAND_SETUPS = {"commands": partial(commands.setup, 0), "commands-20ms": partial(commands.setup, 20)}
_figure = partial(Workload, rounds=10)

WORKLOADS = (
    _throughput("throughput/1KiB", throughput.produce_and_consume),
    _throughput("throughput/steady", throughput.end_to_end),
    _throughput("throughput/replay-1", partial(replay, Requests(connections=1))),
    _throughput("throughput/replay-64", partial(replay, Requests(connections=64))),
    _throughput("throughput/replay-keyed", throughput.replay_keyed),
    _throughput("throughput/replay-15KiB", partial(replay, Requests(12, "--in-flight 5", records=15, size=1024))),
    _throughput("throughput/replay-900KiB", partial(replay, Requests(12, "--in-flight 2", records=900, size=1024))),
    _throughput("throughput/replay-paced", partial(replay, throughput.PACED)),
    _throughput("throughput/replay-background", throughput.background),
    _throughput("throughput/light", light_load.measure),
    _throughput("throughput/acks-1", acks_one.measure),
    _keyed("java-keyed/12", partial(keyed.measure, 12, "none")),
    _keyed("java-keyed/600", partial(keyed.measure, 600, "none")),
    _keyed("java-keyed/600-zstd", partial(keyed.measure, 600, "zstd")),
    Workload("system-calls", system_calls.measure, system_calls.setup, rounds=1),
    Workload("quiet-partitions", quiet_partitions.measure, quiet_partitions.setup, _DEFAULTS, warm_up=2),

    *(_volume(f"volume/{name}", partial(rented.saturate, load)) for name, load in rented.LOADS.items()),
    _volume("volume/16k-steady", rented.steady),
    *(
        _link(f"link/{name}-{milliseconds}ms", partial(rented.over_link, replicas), setup)
        for milliseconds, setup in _LINK_SETUPS.items() for name, replicas in (("producer", 1), ("replicas", 3))
    ),
    *(
        Workload(f"{name}/{measure.__name__}", measure, setup, shares_cluster=True, needs_namespaces=name != "commands")
        for name, setup in _COMMAND_SETUPS.items() for measure in (commands.records, commands.schemas, commands.groups)
    ),
    _rented("zones", rented.zones, rented.setup_zones, _DEFAULTS),

    Workload("startup", lifecycle.startup, systems=_DEFAULTS),
    Workload("idle-brokers", lifecycle.idle_brokers),
    Workload("partitions/10000", lifecycle.many_partitions, systems=_DEFAULTS),
    Workload("partitions/100000", partial(lifecycle.many_partitions, partitions=100_000)),
    Workload("churn", churn.measure, rounds=1),

    Workload("balancer", balancer.measure),
    Workload("compaction", compaction.measure, compaction.setup, _DEFAULTS, warm_up=1, suspends_others=True),
    Workload("console/memory", console.memory, rounds=1),
    Workload("console/pages", console.pages, rounds=1),
    Workload("console/search", console_search.measure, console_search.setup),
    Workload("groups", groups.measure, systems=_NO_FSYNC, rounds=1),
    Workload("mirror", mirror.measure, mirror.setup),
    Workload("registry/lookups", registry.lookups, rounds=1),
    Workload("registry/validation", registry.validation, registry.setup),
    Workload("scrape", scrape.measure, scrape.setup, ("ottla-no-fsync",)),
    Workload("security/tls", security.tls, security.setup, _BOTH_MODES, warm_up=2, suspends_others=True),
    Workload("security/acls", security.acls, security.setup, ("ottla-no-fsync",)),
    Workload("security/quota", security.quota, rounds=1),
    Workload("share", share.measure, share.setup, _BOTH_MODES, warm_up=5),
    Workload("tiering", tiering.measure),
    Workload("transactions/commits", transactions.commits, transactions.setup, _BOTH_MODES, warm_up=7),
    Workload("transactions/failover", transactions.failover, transactions.setup, _BOTH_MODES),
    Workload("transactions/ids", transactional_ids.measure, rounds=1),

    Workload("half-alive", half_alive.measure),
    Workload("isolation", isolation.measure, isolation.setup),
    Workload("neighbours/backfill", neighbours.backfill, neighbours.setup_backfill, _DEFAULTS, warm_up=1),
    Workload("neighbours/churn", neighbours.churn, neighbours.setup_churn, _DEFAULTS, warm_up=3),
    Workload("neighbours/logins", neighbours.logins, neighbours.setup_logins, _DEFAULTS, warm_up=2),
    Workload("soak", soak.measure, rounds=1),

    # The figures of docs/reference/guarantees.md.
    _figure("figures/broker-killed", failover.broker_killed, steady.setup, other_targets=("kafka", "compose")),
    _figure("figures/broker-paused", failover.broker_paused, steady.setup),
    _figure("figures/controller-killed", failover.controller_killed, Run.start),
    _figure("figures/dedicated-controller-killed", failover.dedicated_controller_killed, failover.setup_dedicated),
    _figure("figures/rolling-restart", restarts.rolling_restart, steady.setup),
    _figure("figures/cluster-killed", restarts.cluster_killed, Run.start),
    _figure("figures/catch-up", restarts.catch_up, steady.setup),
    _figure("figures/metadata-propagation", restarts.metadata_propagation, Run.start),
    _figure("figures/disk-stalled", slowness.disk_stalled, slowness.setup_disk),
    _figure("figures/network-faults", slowness.network_faults, needs_namespaces=True),
    _figure("figures/fsync-cost", slowness.fsync_cost, slowness.setup_fsync),
)
