"""A mirror as its operator sees it, and the comparison of its two sides."""

from typing import Any, Self

from harness import waiting
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.names import unique
from harness.protocol.brokers import LIMIT_S
from harness.protocol.partition import EARLIEST, batches


class Mirror:
    """A new mirror on `here`, of the topics whose names begin with those of `topics`, or else of all."""

    def __init__(self, source: Site | str, here: Site, *topics: Topic, options: str = "") -> None:
        self.here, self.name = here, unique("mirror")
        address = source if isinstance(source, str) else source.bootstrap
        selection = f"--topics ({'|'.join(it.topic for it in topics)}).*" if topics else ""
        self.run("create", f"--source {address} {selection} {options}")

    def run(self, verb: str, options: str = "", code: int = 0) -> str:
        """Runs `ottla mirror VERB NAME OPTIONS`. Returns standard output, or standard error if `code` is not 0."""
        done = self.here.cli.run(f"mirror {verb} {self.name} {options}", code=code)
        return done.err if code else done.out

    def status(self) -> dict[str, Any]:
        """Returns the status, and checks that the exit code tells of problems."""
        done = self.here.cli.attempt(f"mirror status {self.name} -o json")
        assert done.out, done.err
        (status,) = done.json
        assert done.code == bool(status["problems"]), status
        return status

    def wait(self) -> Self:
        """Waits for a consistent cut that contains everything written before this call."""
        self.run("status", "--wait=100s")
        return self

    def reports(self, field: str, text: str, limit_s: float = LIMIT_S) -> None:
        """Waits until a field of the status contains `text`."""
        try:
            waiting.until(f"{text!r} in {field}", limit_s, lambda: text in str(self.status()[field]), poll_s=0.25)
        except waiting.LimitExceeded as error:
            raise waiting.LimitExceeded(f"{error}: {self.status()}") from None

    def pause(self) -> None:
        """Returns when copying has stopped, which the brokers do a moment after the command has returned."""
        self.run("pause")
        until("the pause", lambda: (it := self.status())["state"] == "paused" and not it["problems"])
        until("no new cut", lambda: self.here.cluster.metric_sum("ottla_mirror_lag_seconds") > 2)

    def promote(self, options: str = "") -> None:
        self.run("promote", f"--yes {options}")
        assert self.status()["state"] == "promoted"

    def check(self, topic: Topic) -> Topic:
        """Waits until the mirror has caught up, checks that the copy equals `topic`, and returns the copy."""
        copy, start = topic.at(self.wait().here), topic.offset(EARLIEST)
        until(f"the log start offset {start}", lambda: copy.offset(EARLIEST) == start)
        assert contents(copy) == contents(topic)
        return copy


def contents(topic: Topic) -> tuple[int, int, list[bytes]]:
    """Returns the last stable offset, the high watermark and the bytes of each batch."""
    offset, end, stored = topic.offset(EARLIEST), topic.offset(committed=False), []
    while offset < end:
        data = (fetched := topic.fetch(offset, committed=False))["Records"]
        for batch in batches(fetched):
            size = 12 + int.from_bytes(data[8:12])
            stored.append(data[:size])
            data, offset = data[size:], batch.next_offset
    return topic.offset(), end, stored
