"""A test with the fixture `ottla` of the wheel (docs/guide/chaos.md#pytest)."""

import pytest
from confluent_kafka import Producer


@pytest.mark.ottla("--topic", "orders")
def test_orders_survive_the_loss_of_their_leader(ottla):
    errors = []
    with Producer({"bootstrap.servers": ottla.bootstrap_servers, "enable.idempotence": True}) as producer:

        def send(value):
            producer.produce("orders", value, partition=0, on_delivery=lambda error, _: errors.append(error))
            producer.flush(60)

        send("before")
        ottla.kill_leader("orders", partition=0)
        send("during")
        ottla.heal()
        send("after")
    assert errors == [None, None, None]
    assert ottla.verdict()
