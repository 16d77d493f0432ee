"""What a figure is: a number of docs/reference/reliability.md, measured again and again on one cluster."""

import statistics
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from harness.console import Console

TOPIC = "failover"
PARTITIONS = 12
#: Records per second of the background acks=all load.
RATE = 1_200.0


@dataclass(frozen=True)
class Bench:
    """What a measurement runs with."""

    binary: Path
    repeat: int
    #: For shims and whatever else it makes; removed afterwards.
    directory: Path
    console: Console
    #: The kind of cluster, as in `harness.target`.
    target: str


@dataclass(frozen=True)
class Sample:
    """One measured value; a measurement may have several at once, each with a name."""

    value: float
    name: str = ""


@dataclass(frozen=True)
class Figure:
    """One line of the table: several where its samples have names."""

    id: str
    what: str
    unit: str
    target: float
    #: Beyond it the figure fails; None where it is only reported.
    limit: float | None
    measure: Callable[[Bench], Iterator[Sample]]
    #: Namespaces of its own ("net", "mount").
    namespaces: tuple[str, ...] = ()
    #: Of most figures the greatest sample is the worst one, of this one the least.
    more_is_better: bool = False

    @property
    def names(self) -> set[str]:
        """The ids and the function name, any of which selects this figure on the command line."""
        return {*self.id.split(", "), self.measure.__name__}


@dataclass(frozen=True)
class Measured:
    """All samples of one name."""

    id: str
    what: str
    unit: str
    target: float
    limit: float | None
    values: tuple[float, ...]
    more_is_better: bool

    @property
    def median(self) -> float:
        """The middle one."""
        return statistics.median(self.values)

    @property
    def worst(self) -> float:
        """The one that is furthest from what is wanted."""
        return (min if self.more_is_better else max)(self.values)

    @property
    def holds(self) -> bool:
        """Whether every one is within the hard limit."""
        return self.limit is None or self.worst <= self.limit


def grouped(figure: Figure, samples: list[Sample]) -> list[Measured]:
    """One line for each name."""
    names = list(dict.fromkeys(sample.name for sample in samples))
    return [
        Measured(
            figure.id, f"{figure.what}{': ' if name else ''}{name}", figure.unit, figure.target, figure.limit,
            tuple(sample.value for sample in samples if sample.name == name), figure.more_is_better,
        )
        for name in names
    ]
