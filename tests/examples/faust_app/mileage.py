"""Miles per aircraft: reads `flights`, keyed by tail number, and keeps the totals in a table with a changelog.

Usage: python mileage.py --datadir STATE_DIRECTORY worker --without-web, with BROKER_URL=kafka://HOST:PORT
"""

import faust

app = faust.App("mileage", topic_partitions=3, topic_replication_factor=3, broker_commit_interval=1)
flights = app.topic("flights", key_type=str, key_serializer="raw")
miles = app.Table("miles", default=int)


@app.agent(flights)
async def add_miles(stream: faust.Stream) -> None:
    async for tail, flight in stream.items():
        miles[tail] += int(flight["distance"])


@app.on_rebalance_complete.connect
async def pause_until_seek(sender: faust.App, **_: object) -> None:
    """Faust 0.15.3 resumes its input before it seeks, and can then skip or repeat records. It undoes this pause."""
    sender.consumer.stop_flow()


if __name__ == "__main__":
    app.main()
