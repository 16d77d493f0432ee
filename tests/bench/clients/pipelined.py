"""Sends many requests before it reads their responses."""

from collections.abc import Sequence

from harness.codec import Client, Message, errors
from harness.waiting import until


def call_all(clients: Sequence[Client], api: str, version: int, messages: Sequence[Message]) -> list[Message]:
    """Sends each request on the client of the same index, repeats those that fail, and returns the responses."""
    calls = list(zip(clients, messages, strict=False))
    for client, fields in calls:
        client.send(api, version, **fields)
    responses = [client.receive() for client, _ in calls]
    return [
        repeat(client, api, version, fields) if errors(response) else response
        for (client, fields), response in zip(calls, responses, strict=True)
    ]


def repeat(client: Client, api: str, version: int, fields: Message) -> Message:
    """Repeats a request until it succeeds, as it does once its leader or coordinator is ready."""
    return until(f"a successful {api}", 60, lambda: not errors(it := client.call(api, version, **fields)) and it)
