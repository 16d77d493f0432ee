"""A process that runs group members, one consumer per thread, controlled by JSON lines on stdin.

The commands are `{"start": NAME, "client": "librdkafka", "file": FILE, "topic": T, "config": {...}}` and `{"close":
NAME}`. At EOF, the process closes all members and exits. Tests kill it to simulate member crashes.
"""

import faulthandler
import json
import sys
import threading
from pathlib import Path

from harness.groups import java, kafka_python, librdkafka
from harness.groups.events import Writer

_CLIENTS = {"librdkafka": librdkafka.consume, "kafka-python": kafka_python.consume, "java": java.consume}


def main() -> None:
    members: dict[str, tuple[threading.Thread, threading.Event]] = {}
    for line in sys.stdin:
        command = json.loads(line)
        if "close" in command:
            members[command["close"]][1].set()
            continue
        stop = threading.Event()
        consume, writer = _CLIENTS[command["client"]], Writer(Path(command["file"]))
        arguments = (command["topic"], command["config"], writer, stop)
        thread = threading.Thread(target=consume, args=arguments, name=command["start"])
        members[command["start"]] = (thread, stop)
        thread.start()
    faulthandler.dump_traceback_later(30)  # Print stack traces if a member hangs while closing.
    for _, stop in members.values():
        stop.set()
    for thread, _ in members.values():
        thread.join()


if __name__ == "__main__":
    main()
