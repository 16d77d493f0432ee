"""Writes and reads binary record values through the CLI."""

import base64
import json

from features.cli.world import World


def write(world: World, topic: str, values: list[bytes]) -> None:
    world.run("produce", topic, "--base64", stdin=b"\n".join(map(base64.b64encode, values)))


def consume(world: World, topic: str, *options: str) -> str:
    return world.run("consume", topic, "--from-beginning", "--until-end", *options).out


def read(world: World, topic: str) -> list[bytes]:
    return [base64.b64decode(line) for line in consume(world, topic, "--base64").splitlines()]


def decoded(world: World, topic: str) -> list[object]:
    return [json.loads(line) for line in consume(world, topic, "--decode").split("\n")[:-1]]


def create(world: World, topic: str) -> None:
    world.run("topic", "create", topic, "--partitions", 1)
