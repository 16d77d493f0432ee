"""Writes and reads binary record values through the CLI."""

import base64
import json

from harness.cli import Cli


def write(cli: Cli, topic: str, values: list[bytes]) -> None:
    cli.run("produce", topic, "--base64", stdin=b"\n".join(map(base64.b64encode, values)))


def consume(cli: Cli, topic: str, *options: str) -> str:
    return cli.run("consume", topic, "--from-beginning", "--until-end", *options).out


def read(cli: Cli, topic: str) -> list[bytes]:
    return [base64.b64decode(line) for line in consume(cli, topic, "--base64").splitlines()]


def decoded(cli: Cli, topic: str) -> list[object]:
    return [json.loads(line) for line in consume(cli, topic, "--decode").split("\n")[:-1]]


def create(cli: Cli, topic: str) -> None:
    cli.run("topic create", topic, "--partitions", 1)
