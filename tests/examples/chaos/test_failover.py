"""A test with the fixture `ottla` of the wheel (docs/guide/pytest.md)."""

import pytest
from confluent_kafka import Producer


@pytest.mark.ottla("--topic", "orders")
def test_orders_survive_the_loss_of_their_leader(ottla):
    with Producer({"bootstrap.servers": ottla.bootstrap_servers, "enable.idempotence": True}) as producer:
        producer.produce("orders", "before", partition=0)
        assert producer.flush(60) == 0
        ottla.kill_leader("orders", partition=0)
        producer.produce("orders", "during", partition=0)
        assert producer.flush(60) == 0
        ottla.heal()
        producer.produce("orders", "after", partition=0)
        assert producer.flush(60) == 0
    assert ottla.verdict()
