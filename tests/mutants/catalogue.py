"""Every mutant: what it takes away, and which rules of the verifier may name it. `crates/mutants` has the same list."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Mutant:
    """One planted bug."""

    name: str
    what: str
    #: Runs against real processes, in their order, until one of them shows it: names in `live`.
    live: tuple[str, ...] = ()
    #: What the verifier may call it, or the brokers themselves.
    rules: tuple[str, ...] = ()


_LOST = ("K-1", "K-3", "K-4")

MUTANTS = (
    Mutant("MU-1", "the leader answers acks=all before followers have the record", ("lag",), _LOST),
    Mutant("MU-2", "the high watermark counts a proposed removal from the ISR as committed", ("lag",), _LOST),
    Mutant("MU-3", "in mode `ack` a follower reports records before it has flushed them"),
    Mutant("MU-4", "a follower cuts its log to its own high watermark when the epoch changes", ("lag",), _LOST),
    Mutant("MU-5", "a follower whose last epoch the leader does not know cuts nothing"),
    Mutant("MU-6", "a deposed leader goes on taking appends, and replicas take frames of any epoch"),
    Mutant("MU-7", "any live replica may be elected"),
    Mutant("MU-8", "a replica joins the ISR for what an earlier life of its broker stored"),
    Mutant("MU-9", "a replica that may have lost its tail stays eligible"),
    Mutant("MU-10", "consumers are given records that are not committed"),
    Mutant("MU-11", "a new leader has forgotten the producers of its log", ("lag",), ("K-2",)),
    Mutant("MU-12", "a group's coordinator answers before it has applied its whole log"),
    Mutant("MU-15", "the controllers' log and vote are not synced", ("power",), ("K-25", "S-10")),
    Mutant("MU-16", "who is elected depends on the order of a hash map"),
    Mutant("MU-17", "recovery keeps batches whose checksum is wrong"),
    Mutant("MU-18", "an offset commit is answered before it is replicated", ("commits",), ("K-20",)),
    Mutant("MU-19", "a failed fsync is tried again and believed"),
    Mutant("MU-20", "a member that did not give up its partitions in time keeps them", ("owners",), ("K-21",)),
    Mutant("MU-21", "the cleaner removes a tombstone in the first pass that meets it"),
    Mutant("MU-22", "the cleaner sets the old segments aside before it commits their replacement"),
    Mutant("MU-23", "a broker that starts from an older copy of its directory stays eligible"),
    Mutant("MU-24", "a follower truncates committed records that a cleanly elected leader lacks"),
)


def chosen(names: list[str]) -> list[Mutant]:
    """Those of these names; all for none."""
    return [mutant for mutant in MUTANTS if not names or mutant.name in names]
