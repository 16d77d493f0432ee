"""Writes records for the message pages, and reads them back through the console."""

import json
from collections.abc import Iterable, Iterator
from typing import Any

from confluent_kafka import Producer

from harness import topics
from harness.clients import librdkafka
from harness.clients.web_console import Page, Site
from harness.ottla import OttlaProcesses


def send(cluster: OttlaProcesses, topic: str, records: Iterable[dict[str, Any]], **settings: object) -> None:
    """Produces records, each given as the keyword arguments of `Producer.produce`."""
    config = {key.replace("_", "."): value for key, value in settings.items()}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True} | config)
    librdkafka.send(producer, topic, records, 60)


def fill(
    cluster: OttlaProcesses, topic: str, records: Iterable[dict[str, Any]], partitions: int = 1, **settings: object
) -> None:
    """Creates a topic with these records."""
    topics.create(cluster.bootstrap, topic, partitions, {"retention.ms": "-1"})
    send(cluster, topic, records, **settings)


def values(page: Page) -> list[str]:
    assert page.status == 200, page
    return page.texts(".record summary > :last-child")


def pages(site: Site, topic: str, **query: object) -> Iterator[Page]:
    """Continues a search to its end, which must be complete."""
    page = site.get(f"topics/{topic}/messages", **query)
    while True:
        assert page.texts("#problem") == [""], page
        yield page
        if not page.html.select_one("[name=cursor]")["value"]:
            return
        page = page.submit("Continue")


def search(site: Site, topic: str, **query: object) -> list[str]:
    return [value for page in pages(site, topic, **query) for value in values(page)]


def download(site: Site, topic: str, **query: object) -> list[dict[str, Any]]:
    response = site.session.get(f"{site.url}topics/{topic}/download", params=query, timeout=60)
    response.raise_for_status()
    return [json.loads(line) for line in response.content.splitlines()]
