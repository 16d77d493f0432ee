"""Generated and real `.proto` files, compared with what protoc makes of them."""

import base64
import difflib
import json
import random
import re
from pathlib import Path

import grpc_tools
import pytest
from google.api import http_pb2
from google.protobuf import json_format, message_factory, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from grpc_tools import protoc

from features.schemas import records
from features.schemas.differential import Registry, Tally, collections, damage
from features.schemas.proto_files import IMPORTS, KEYWORDS, Generator, fill
from harness.cli import Cli

STANDARD = Path(grpc_tools.__file__).parent / "_proto"
GOOGLEAPIS = Path(http_pb2.__file__).parents[2]
#: protoc's errors for the rules that the registry does not enforce; see docs/guide/schemas.md.
UNENFORCED = ["features.enforce_naming_style"]


class Comparison(Tally):
    def __init__(self, cli: Cli, directory: Path, capture: pytest.CaptureFixture[str]) -> None:
        super().__init__()
        self.registry = Registry(cli.env["OTTLA_SCHEMA_REGISTRY"], "PROTOBUF")
        self.directory, self.capture, self.error = directory, capture, ""
        self.roots = [STANDARD]
        #: The subject of each file that may be imported.
        self.subjects: dict[str, str] = {}

    def compile(self, name: str, text: str) -> FileDescriptorSet | None:
        """Returns the file after its imports, or None if protoc rejects it."""
        path, out = self.directory / name, self.directory / "out"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode())
        paths = [f"-I{each}" for each in [self.directory, *self.roots]]
        failed = protoc.main(["protoc", *paths, "--include_imports", "--retain_options", f"-o{out}", name])
        lines = self.capture.readouterr().err.splitlines()
        self.error = next((line for line in lines if re.match(r"\S+\.proto:", line) and "warning" not in line), "")
        path.unlink()
        return None if failed else FileDescriptorSet.FromString(out.read_bytes())

    def register(self, text: str, imports: list[str]) -> str | None:
        return self.registry.register(text, {name: self.subjects[name] for name in imports if name in self.subjects})

    def check(self, name: str, text: str) -> str | None:
        """Returns the file's subject if both accept it."""
        theirs, their_error = self.compile(name, text), self.error
        imports = re.findall(r'import[\s\w]*"([^"]+)"', text)
        subject = self.register(text, imports)
        shown = text if name == "generated.proto" else name
        if not theirs:
            rule = next((each for each in UNENFORCED if re.search(each, their_error)), None)
            if subject and not rule:
                self.fail("accepted", f"{their_error}\n{shown}")
            else:
                self.count(f"only protoc rejects: {rule}" if subject else "both reject")
            return None
        if not subject and re.search("option .* not valid UTF-8", self.registry.error):
            self.count("only protoc accepts: a string option that is not UTF-8")
            return None
        if not subject:
            self.fail("rejected", f"{self.registry.error}\n{shown}")
            return None
        stored = self.registry.get(subject)["schema"]
        printed = self.compile(name, stored)
        if not printed:
            self.fail("protoc rejects the stored text", f"{self.error}\n{shown}")
            return subject
        original = theirs.file[-1].SerializeToString()
        versions = {
            "stored text": printed.file[-1].SerializeToString(),
            "served descriptor": base64.b64decode(self.registry.get(subject, format="serialized")["schema"]),
        }
        expected, *found = describe(theirs, [original, *versions.values()])
        for what, lines in zip(versions, found, strict=True):
            if lines != expected:
                self.fail(f"the {what} differs", "\n".join([*difflib.unified_diff(expected, lines), shown][-40:]))
                return subject
        twin = self.register(base64.b64encode(original).decode(), imports)
        if twin and self.registry.get(twin)["schema"] == stored:
            self.count("both accept, with equal descriptors")
        else:
            self.fail("protoc's descriptor is stored differently", f"{self.registry.error}\n{shown}")
        return subject

    def add_imports(self) -> None:
        self.roots.append(self.directory / "imports")
        self.roots[-1].mkdir()
        for name, text in IMPORTS.items():
            (self.roots[-1] / name).write_text(text)
            if subject := self.check(name, text):
                self.subjects[name] = subject


def pool_of(files: FileDescriptorSet) -> DescriptorPool:
    pool = DescriptorPool()
    for file in files.file:
        pool.Add(file)
    return pool


def describe(files: FileDescriptorSet, descriptors: list[bytes]) -> list[list[str]]:
    """Returns the lines of each descriptor in text format, with custom options decoded."""
    try:
        pool = pool_of(files)
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto"))
    except (KeyError, TypeError):  # The file has no custom options, or the Python runtime is stricter than protoc.
        pool, kind = None, type(files.file[0])
    parsed = [without_spelling(kind.FromString(each)) for each in descriptors]
    return [text_format.MessageToString(each, descriptor_pool=pool).splitlines()[1:] for each in parsed]


def without_spelling(element: Message) -> Message:
    """Removes empty options, sorts reserved names, and gives floating-point defaults one spelling."""
    for field, value in element.ListFields():
        if field.name == "options" and not value.ByteSize():
            element.ClearField(field.name)
        elif field.name == "default_value" and element.type in (element.TYPE_FLOAT, element.TYPE_DOUBLE):
            element.default_value = f"{float(value):.6g}" if element.type == element.TYPE_FLOAT else repr(float(value))
        elif field.message_type and field.is_repeated:
            for child in value:
                without_spelling(child)
    return element


@pytest.fixture
def comparison(cli: Cli, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Comparison:
    return Comparison(cli, tmp_path, capfd)


@pytest.mark.parametrize("count", [12, pytest.param(400, marks=pytest.mark.full)])
def test_generated_proto_files_are_parsed_as_by_protoc(comparison: Comparison, count: int) -> None:
    comparison.add_imports()
    for seed in range(count):
        text, rng = Generator(seed).file(), random.Random(seed)
        for each in [text, *(damage(text, rng, [*KEYWORDS, "0", "-1", "19000", "'", "{"]) for _ in range(3))]:
            comparison.check("generated.proto", each)
    comparison.finish()
    assert comparison.counts["both reject"] > count < comparison.counts["both accept, with equal descriptors"]


@pytest.mark.full
def test_real_proto_files_are_parsed_as_by_protoc(comparison: Comparison) -> None:
    def check(name: str) -> None:
        path = next((root / name for root in comparison.roots if (root / name).is_file()), None)
        if path and name not in seen:
            seen.add(name)
            text = path.read_text(errors="replace")
            for each in re.findall(r'(?m)^import[\s\w]*"([^"]+)"', text):
                check(each)
            subject = comparison.check(name, text)
            if subject and not (STANDARD / name).exists():
                comparison.subjects[name] = subject

    seen: set[str] = set()
    comparison.roots += [GOOGLEAPIS, *collections()]
    for root in comparison.roots:
        for path in sorted(root.glob("google/**/*.proto" if root == GOOGLEAPIS else "**/*.proto")):
            check(str(path.relative_to(root)))
    comparison.finish()


@pytest.mark.parametrize("count", [4, pytest.param(120, marks=pytest.mark.full)])
def test_protobuf_payloads_match_googles_library(cli: Cli, comparison: Comparison, count: int) -> None:
    comparison.add_imports()
    topic, messages, subjects = f"messages-{count}", [], []
    records.create(cli, topic)
    for seed in range(count):
        text = Generator(seed).file()
        if "userId" in text:  # Google's library rejects or confuses conflicting JSON names.
            continue
        file = pool_of(comparison.compile("generated.proto", text)).FindFileByName("generated.proto")
        kind = message_factory.GetMessageClass(*file.message_types_by_name.values())
        messages.append(fill(kind(), random.Random(seed)))
        subjects.append(comparison.register(text, list(IMPORTS)))
        assert subjects[-1], comparison.registry.error
    prefixes = [comparison.registry.get(each)["id"].to_bytes(5, "big") + b"\0" for each in subjects]
    records.write(cli, topic, [a + b.SerializeToString() for a, b in zip(prefixes, messages, strict=True)])
    for message, subject, value in zip(messages, subjects, records.decoded(cli, topic), strict=True):
        assert json_format.ParseDict(value, type(message)()) == message
        cli.run("produce", topic, "--value-schema", subject, stdin=json.dumps(value))
    for message, written in zip(messages, records.read(cli, topic)[len(messages) :], strict=True):
        assert type(message).FromString(written[6:]) == message
    print(len(messages), "messages")
    assert len(messages) > count / 2
