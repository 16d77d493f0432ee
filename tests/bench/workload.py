"""What a workload is: a function from a system to measurements, and how to schedule it."""

import inspect
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.measurement import Measurement


@dataclass(frozen=True)
class Workload:
    """Both functions take a `Run`. Their keyword-only parameters become options of the command line."""

    name: str
    #: Measures one round on one system. `--list` prints its docstring.
    measure: Callable[..., Iterator[Measurement]]
    #: Starts the cluster that a system keeps for all rounds. Without it, `measure` starts a new one in each round.
    setup: Callable[..., object] | None = None
    #: The default systems.
    systems: tuple[str, ...] = ("ottla",)
    #: The kinds of cluster that it supports besides those of the default systems.
    other_targets: tuple[str, ...] = ()
    rounds: int = 3
    #: Unmeasured rounds of Kafka. Its JVMs may still be compiling after those, so its best round is reported.
    warm_up: int = 0
    #: Whether it takes its rounds together with the other workloads of this `setup`, on the same clusters.
    shares_cluster: bool = False
    #: Whether to suspend the other systems during a round. That frees their CPU time, but moves their leaders.
    suspends_others: bool = False
    #: Whether the runner must enter new network and mount namespaces, which it does only as root.
    needs_namespaces: bool = False

    @property
    def parameters(self) -> dict[str, object]:
        """The parameters of both functions, with their defaults."""
        return (parameters_of(self.setup) if self.setup else {}) | parameters_of(self.measure)


def parameters_of(function: Callable[..., object]) -> dict[str, object]:
    """Returns a function's keyword-only parameters with their defaults."""
    parameters = inspect.signature(function).parameters.values()
    return {it.name: it.default for it in parameters if it.kind is it.KEYWORD_ONLY}
