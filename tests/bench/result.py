"""Summarizes the rounds of one workload on one system, and checks their limits."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from statistics import median

from bench.measurement import Measurement
from bench.systems import System
from bench.workload import Workload


@dataclass
class Result:
    """The measurements of one workload on one system."""

    workload: Workload
    system: System
    #: The measurements of all rounds, by name.
    series: dict[str, list[Measurement]] = field(default_factory=dict)

    @property
    def reports_best(self) -> bool:
        """Whether `value` is that of the best round."""
        return self.system.is_kafka and self.workload.warm_up > 0

    def rounds(self, name: str) -> list[float]:
        """Returns the result of each round, from the best to the worst."""
        series = self.series[name]
        return sorted((it.result for it in series), reverse=series[0].more_is_better)

    def value(self, name: str) -> float:
        """Returns the result of all rounds together."""
        if self.reports_best:
            return self.rounds(name)[0]
        series = self.series[name]
        return series[0].statistic([sample for it in series for sample in it.samples])

    def ratio_to_control(self, name: str) -> float:
        """Returns the median of the rounds' ratios, or for pooled samples the ratio of the results."""
        first = self.series[name][0]
        if isinstance(first.value, list):
            return self.value(name) / self.value(first.control)
        pairs = zip(self.series[name], self.series[first.control], strict=False)  # A failed round may lack one.
        return median(measured.result / control.result for measured, control in pairs)

    def violations(self) -> Iterator[str]:
        """Describes each exceeded limit. Kafka and the baseline have no limits."""
        if self.system.is_kafka or self.system.baseline:
            return
        for name, (first, *_) in self.series.items():
            overall = self.ratio_to_control(name) if first.control else self.value(name)
            worst = self.rounds(name)[-1] / (self.value(first.control) if first.control else 1)
            unit = " times its control" if first.control else ""
            for found, limit in ((overall, first.limit), (worst, first.hard_limit)):
                if limit is not None and (found < limit if first.more_is_better else found > limit):
                    yield f"{self.workload.name} on {self.system.name}: {name}: {found:,.2f}{unit}, limit {limit:,g}"
