"""What the comparisons with protoc and with Avro's Java parser share."""

import os
import random
import re
from collections import Counter
from pathlib import Path

import requests

TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|[\w.+-]+|\S')


class Registry:
    """Registers each schema under a subject of its own."""

    def __init__(self, url: str, schema_type: str) -> None:
        self.url, self.schema_type, self.session = url, schema_type, requests.Session()
        self.session.trust_env = False
        self.error = ""

    def register(self, text: str, references: dict[str, str] | None = None) -> str | None:
        """Returns the subject, or None if the schema is invalid. `references` maps names to subjects."""
        subject = os.urandom(8).hex()
        listed = [{"name": name, "subject": each, "version": 1} for name, each in (references or {}).items()]
        body = {"schemaType": self.schema_type, "schema": text, "references": listed}
        response = self.session.post(f"{self.url}/subjects/{subject}/versions", json=body)
        self.error = response.text
        assert response.status_code in (200, 422) and "parser failed" not in self.error, f"{self.error}\n{text}"
        return subject if response.ok else None

    def get(self, subject: str, **parameters: str) -> dict:
        return self.session.get(f"{self.url}/subjects/{subject}/versions/1", params=parameters).json()

    def violated_rules(self, reader: str, writer_subject: str) -> set[str]:
        """Returns the rules by which `reader` cannot read the subject's schema, such as TYPE_MISMATCH."""
        body = {"schemaType": self.schema_type, "schema": reader}
        url = f"{self.url}/compatibility/subjects/{writer_subject}/versions/1"
        verdict = self.session.post(url, json=body, params={"verbose": "true"}).json()
        assert verdict["is_compatible"] == (not verdict["messages"]), verdict
        return {message.rpartition("(")[2].rstrip(")") for message in verdict["messages"]}


class Tally:
    """Counts outcomes, so that one run reports all disagreements."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.failures: list[str] = []

    def count(self, outcome: str) -> None:
        self.counts[outcome] += 1

    def fail(self, outcome: str, detail: str) -> None:
        self.count(f"WRONG: {outcome}")
        self.failures.append(f"{outcome}: {detail}")

    def finish(self) -> None:
        print(*(f"{count:5} {outcome}" for outcome, count in sorted(self.counts.items())), sep="\n")
        assert self.counts and not self.failures, "\n\n".join(sorted(self.failures, key=len)[:40])


def damage(text: str, rng: random.Random, others: list[str]) -> str:
    """Removes or repeats one token, or replaces it by another of the text or one of `others`."""
    tokens = list(TOKEN.finditer(text))
    token = rng.choice(tokens)
    similar = [each[0] for each in tokens if each[0][0].isalnum() == token[0][0].isalnum() and len(each[0]) > 1]
    new = rng.choice(["", f"{token[0]} {token[0]}", rng.choice(others), *rng.choices(similar or others, k=3)])
    return text[: token.start()] + new + text[token.end() :]


def collections() -> list[Path]:
    """Returns the directories in SCHEMA_COLLECTIONS, which hold further `.proto` and `.avsc` files to compare."""
    return [Path(each) for each in os.environ.get("SCHEMA_COLLECTIONS", "").split(":") if each]
