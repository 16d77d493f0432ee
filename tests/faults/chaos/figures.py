"""Computes per-second throughput, errors, faults and partition stalls from a history."""

import json
import math
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

#: Stalls shorter than this are not reported.
_STALL_S = 0.5
#: A stall that starts up to this long after a fault ends is still attributed to the fault.
_AFTERMATH_S = 5.0
_SENDS, _POLLS = "send", "poll"


def read(path: Path) -> dict[str, Any]:
    """Computes the statistics in one pass over a history file. Times are seconds since its first event."""
    first: float | None = None
    series: dict[str, dict[int, int]] = defaultdict(lambda: defaultdict(int))
    faults: list[dict[str, Any]] = []
    open_faults: dict[tuple[str, str], dict[str, Any]] = {}
    events = []
    sent: dict[tuple[str, int], float] = {}
    acks: dict[tuple[str, int], list[tuple[float, float]]] = defaultdict(list)
    operations: dict[str, int] = defaultdict(int)
    for line in _lines(path):
        now = line["time"] / 1e9
        first = now if first is None else min(first, now)
        op, kind = line["op"], line["kind"]
        if "id" in line and kind != "invoke":
            operations[kind] += 1
        if op == _SENDS:
            key = (line["process"], line["id"])
            if kind == "invoke":
                sent[key] = now
                continue
            sent_at = sent.pop(key, now)
            series[f"{'acknowledged' if kind == 'ok' else 'failed'} {line['process']}"][int(now)] += 1
            for record in line.get("sends", ()) if kind == "ok" else ():
                acks[record["topic"], record.get("partition", -1)].append((sent_at, now))
        elif op == _POLLS and kind == "ok":
            series[f"read {line['process']}"][int(now)] += sum(len(of["records"]) for of in line.get("polls", ()))
        elif op == "fault":
            _fault(line, now, faults, open_faults)
        elif op == "event":
            events.append({"at": now, "event": line["event"], "seen": line.get("seen", "")})
    start = first or 0.0
    stalls = sorted((stall for of, pairs in acks.items() for stall in _stalls(of, pairs)), key=lambda s: s["at"])
    for fault in faults:
        fault["stall_s"] = _blame(fault, stalls)
    for item in (*faults, *events, *stalls):
        for name in ("at", "end"):
            if name in item:
                item[name] = round(item[name] - start, 3)
    seconds = max((int(second - start) for counts in series.values() for second in counts), default=0) + 1
    return {
        "seconds": seconds, "operations": dict(operations), "faults": faults, "events": events, "stalls": stalls,
        "series": {name: _dense(counts, start, seconds) for name, counts in sorted(series.items())},
    }


def _lines(path: Path) -> Iterator[dict[str, Any]]:
    with path.open() as file:
        for text in file:
            line = json.loads(text)
            if "time" in line:
                yield line


def _fault(
    line: dict[str, Any], now: float, faults: list[dict[str, Any]], open_faults: dict[tuple[str, str], dict[str, Any]]
) -> None:
    key = (line["fault"], line.get("target", ""))
    match line["phase"]:
        case "start":
            open_faults[key] = {"fault": key[0], "target": key[1], "at": now, "end": math.inf, "probes": []}
            faults.append(open_faults[key])
        case "probe":
            open_faults[key]["probes"].append({"in_force": line["in_force"], "seen": line.get("seen", "")})
        case "stop":
            open_faults[key]["end"] = now


def _stalls(of: tuple[str, int], pairs: list[tuple[float, float]]) -> Iterator[dict[str, Any]]:
    """Yields the intervals in which a partition had pending records but acknowledged none."""
    previous = -math.inf
    for sent_at, acked_at in sorted(pairs, key=lambda pair: pair[1]):
        began = max(previous, sent_at)
        if acked_at - began >= _STALL_S:
            yield {"topic": of[0], "partition": of[1], "at": began, "end": acked_at, "s": round(acked_at - began, 2)}
        previous = acked_at


def _blame(fault: dict[str, Any], stalls: list[dict[str, Any]]) -> float:
    """Returns the longest partition stall that overlaps the fault or closely follows it."""
    until = fault["end"] + _AFTERMATH_S
    return max((stall["s"] for stall in stalls if stall["end"] >= fault["at"] and stall["at"] <= until), default=0.0)


def _dense(counts: dict[int, int], start: float, seconds: int) -> list[int]:
    found = [0] * seconds
    for second, count in counts.items():
        found[max(0, int(second - start))] += count
    return found
