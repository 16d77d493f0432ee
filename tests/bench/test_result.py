"""Tests the summaries and limits on which the benchmarks' verdicts depend."""

from bench.measurement import Measurement, p50
from bench.result import Result
from bench.systems import SYSTEMS
from bench.workload import Workload


def _result(system: str = "ottla", **series: list[Measurement]) -> Result:
    return Result(Workload("test", lambda _: iter(()), warm_up=1), SYSTEMS[system], series)


def _rounds(*values: float | list[float], **options: object) -> list[Measurement]:
    return [Measurement("any", value, **options) for value in values]


def test_a_benchmark_result_is_kafkas_best_round_but_ottlas_median_round() -> None:
    rates = _rounds(1, 9, 2, more_is_better=True)
    assert _result("kafka", rate=rates).value("rate") == 9
    assert _result("kafka", latency=_rounds(2, 1, 9)).value("latency") == 1
    assert _result(rate=rates).value("rate") == 2


def test_one_bad_benchmark_round_violates_a_hard_limit_but_no_limit_on_the_median() -> None:
    assert not any(_result(latency=_rounds(1, 9, 2, limit=2)).violations())
    assert any(_result(latency=_rounds(1, 9, 2, hard_limit=2)).violations())


def test_a_relative_limit_applies_to_the_median_ratio_of_a_measurement_to_its_baseline() -> None:
    rates = _rounds(10, 100, 60, more_is_better=True, control="before", limit=3)
    result = _result(before=_rounds(10, 20, 30), rate=rates)
    assert result.ratio_to_control("rate") == 2
    assert any(result.violations())


def test_a_relative_hard_limit_compares_each_benchmark_round_with_all_baseline_samples() -> None:
    before = _rounds([2, 2, 2], [50], statistic=p50)
    assert not any(_result(before=before, slow=_rounds([1], [4], control="before", hard_limit=2)).violations())
    assert any(_result(before=before, slow=_rounds([1], [5], control="before", hard_limit=2)).violations())
