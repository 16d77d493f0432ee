"""A named result of one round."""

from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from statistics import median


@dataclass(frozen=True)
class Measurement:
    """Measurements of one name form a row of the report."""

    #: What was measured, and its unit.
    name: str
    #: One number, or samples that are pooled with those of the other rounds.
    value: float | list[float]
    #: Reduces the values of all rounds to one.
    statistic: Callable[[Sequence[float]], float] = median
    _: KW_ONLY
    more_is_better: bool = False
    #: The name of the same system's measurement that this one is divided by. The bounds then apply to that ratio.
    control: str | None = None
    #: A bound that is only reported.
    target: float | None = None
    #: A bound for the result of all rounds together.
    limit: float | None = None
    #: A bound for each round.
    hard_limit: float | None = None

    @property
    def samples(self) -> list[float]:
        """The value as a list."""
        return self.value if isinstance(self.value, list) else [self.value]

    @property
    def result(self) -> float:
        """The result of this round alone."""
        return self.statistic(self.samples)


def percentile(share: float, samples: Sequence[float]) -> float:
    """Returns the sample that has `share` of all samples below it."""
    return sorted(samples)[min(len(samples) - 1, int(len(samples) * share))]


p50 = partial(percentile, 0.5)
p99 = partial(percentile, 0.99)
