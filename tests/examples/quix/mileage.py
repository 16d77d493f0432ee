"""Miles per aircraft: reads `flights`, keyed by tail number, and writes running totals to `mileage`.

Usage: python mileage.py BOOTSTRAP_SERVERS STATE_DIRECTORY [exactly-once]
"""

import sys

from quixstreams import Application, State


def add_miles(flight: dict[str, str], state: State) -> int:
    miles = state.get("miles", 0) + int(flight["distance"])
    state.set("miles", miles)
    return miles


if __name__ == "__main__":
    bootstrap, state_directory, *guarantee = sys.argv[1:]
    app = Application(
        bootstrap, consumer_group="mileage", auto_offset_reset="earliest", state_dir=state_directory, commit_interval=1,
        processing_guarantee=guarantee[0] if guarantee else "at-least-once",
        consumer_extra_config={"session.timeout.ms": 10_000}, producer_extra_config={"transaction.timeout.ms": 15_000},
    )
    app.dataframe(app.topic("flights")).apply(add_miles, stateful=True).to_topic(app.topic("mileage"))
    app.run()
