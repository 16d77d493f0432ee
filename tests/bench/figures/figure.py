"""Types for defining a figure, a measured quantity with a target and a hard limit, and for its results."""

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
    """The environment of a measurement."""

    binary: Path
    repeat: int
    #: Scratch directory, deleted afterwards.
    directory: Path
    console: Console
    #: The kind of cluster, as in `harness.target`.
    target: str


@dataclass(frozen=True)
class Sample:
    """One measured value. `name` distinguishes the series of a figure that has several."""

    value: float
    name: str = ""


@dataclass(frozen=True)
class Figure:
    """A measurement with its target and limit. Each sample name gets one row in the result table."""

    id: str
    what: str
    unit: str
    target: float
    #: Hard limit that no sample may exceed; None if the figure is only reported.
    limit: float | None
    measure: Callable[[Bench], Iterator[Sample]]
    #: Linux namespaces to unshare for the measurement ("net", "mount").
    namespaces: tuple[str, ...] = ()
    #: Whether the smallest sample is the worst, rather than the largest.
    more_is_better: bool = False

    @property
    def names(self) -> set[str]:
        """The ids and the function name, any of which selects this figure on the command line."""
        return {*self.id.split(", "), self.measure.__name__}


@dataclass(frozen=True)
class Measured:
    """The samples of one series of a figure."""

    id: str
    what: str
    unit: str
    target: float
    limit: float | None
    values: tuple[float, ...]
    more_is_better: bool

    @property
    def median(self) -> float:
        """The median sample."""
        return statistics.median(self.values)

    @property
    def worst(self) -> float:
        """The worst sample."""
        return (min if self.more_is_better else max)(self.values)

    @property
    def within_limit(self) -> bool:
        """Whether every sample is within the hard limit."""
        return self.limit is None or self.worst <= self.limit


def grouped(figure: Figure, samples: list[Sample]) -> list[Measured]:
    """Groups a figure's samples by name."""
    names = list(dict.fromkeys(sample.name for sample in samples))
    return [
        Measured(
            figure.id, f"{figure.what}{': ' if name else ''}{name}", figure.unit, figure.target, figure.limit,
            tuple(sample.value for sample in samples if sample.name == name), figure.more_is_better,
        )
        for name in names
    ]
