"""The request versions that select a transaction protocol."""

from typing import NamedTuple


class Versions(NamedTuple):
    """The request versions of one producer. They select the transaction protocol version (KIP-890)."""

    init: int
    add_partitions: int
    add_offsets: int
    produce: int
    offset_commit: int
    end: int


V1 = Versions(init=5, add_partitions=3, add_offsets=4, produce=11, offset_commit=4, end=4)
V2 = V1._replace(produce=12, offset_commit=5, end=5)
