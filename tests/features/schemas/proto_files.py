"""Generates `.proto` files in every syntax and edition, and messages for them."""

import itertools
import random

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

#: Every file may import these. `Base` is visible through two public imports.
IMPORTS = {
    "base.proto": """syntax = "proto2"; package lib;
        message Base { optional int32 id = 1; extensions 100 to max; }""",
    "moved.proto": 'syntax = "proto3"; import public "base.proto";',
    "moved_again.proto": 'edition = "2023"; import public "moved.proto";',
    "rules.proto": """syntax = "proto2"; package lib;
        import "google/protobuf/descriptor.proto"; import "google/protobuf/any.proto";
        message Rule {
          optional string text = 1; repeated sint64 numbers = 2; optional float ratio = 3; optional bool on = 4;
          map<string, Rule> named = 5; optional group Part = 6 { optional bytes data = 1; }
          optional google.protobuf.Any any = 7; optional Level level = 8; extensions 100;
          enum Level { LOW = -1; HIGH = 1; }
        }
        extend Rule { optional fixed32 extra = 100; }"""
    + "".join(
        f"""extend google.protobuf.{each}Options {{
          optional Rule {each.lower()}_rule = 5000; repeated double {each.lower()}_marks = 5001; }}"""
        for each in ["File", "Message", "Field", "Oneof", "Enum", "EnumValue", "Service", "Method", "ExtensionRange"]
    ),
}
STRINGS = ['""', "'a' \"b\"", r'"\x41\101\n\?\'é"', r'"\u00e9\U0001F600\ud83d\ude00"', '"// /* }"']
FLOATS = ["1", "-0.5", ".25", "5.", "1e3", "2E-1", "inf", "-inf", "nan", "0x10", "017"]
DEFAULTS = {
    **dict.fromkeys(["int32", "sint32", "sfixed32"], ["-2147483648", "0x7fffffff", "-017", "0"]),
    **dict.fromkeys(["int64", "sint64", "sfixed64"], ["-9223372036854775808", "- 1"]),
    **dict.fromkeys(["uint32", "fixed32"], ["4294967295", "0XfF"]),
    **dict.fromkeys(["uint64", "fixed64"], ["18446744073709551615"]),
    "bool": ["true", "false"],
    "string": STRINGS,
    "bytes": [*STRINGS, r'"\xff\0"'],
    "float": FLOATS,
    "double": [*FLOATS, "1e300", "18446744073709551616"],
}
KEYS = [name for name in DEFAULTS if name not in ("bytes", "float", "double")]
KEYWORDS = "message enum option optional map group to max stream syntax export local reserved inf".split()


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.syntax = ["proto2", "proto3", "2023", "2024"][seed % 4]
        self.editions = self.syntax.isdigit()
        self.serial = itertools.count(1)
        self.types = ["lib.Base", ".lib.Base", "google.protobuf.Timestamp"]
        self.enums: list[str] = []
        self.implicit = False
        self.option_import = self.maybe("option") if self.syntax == "2024" else ""

    def pick(self, *choices: str) -> str:
        return self.random.choice(choices)

    def maybe(self, text: str, chance: float = 0.3) -> str:
        return text if self.random.random() < chance else ""

    def file(self) -> str:
        parts = [self.maybe("\ufeff", 0.05) + f'{"edition" if self.editions else "syntax"} = "{self.syntax}";']
        package = self.pick("", "shop", "shop.v1", "lib.inner", "message.option")
        parts += [f"package {package};"] * bool(package)
        parts += [f'import {self.maybe("public")} "moved_again.proto";', 'import "google/protobuf/timestamp.proto";']
        parts += ['import "google/protobuf/cpp_features.proto";'] * self.editions
        parts += [f'import {self.option_import} "rules.proto";']
        parts += [self.statements("file", 'java_package = "a" ".b"', "optimize_for = CODE_SIZE")]
        if self.editions:
            presence = self.maybe("option features.field_presence = IMPLICIT;")
            self.implicit = bool(presence)
            parts += [presence, self.maybe("option features.message_encoding = DELIMITED;")]
            parts += [self.maybe("option features.repeated_field_encoding = EXPANDED;")]
            parts += [self.maybe("option features.(pb.cpp).string_type = VIEW;")]
        parts += [self.enum("." + package if package else ""), self.message(f".{package}".rstrip("."), 2)]
        parts += [self.maybe(self.service())]
        if self.syntax != "proto3":
            parts += [self.maybe(f"extend lib.Base {{ repeated int32 more = {self.pick('100', '536870911')}; }}")]
        return "\n".join(part + self.maybe(self.pick(" // {", " /* ' */", " ;"), 0.1) for part in parts)

    def rule(self, depth: int = 1) -> str:
        fields = [f"text: {self.pick(*STRINGS)}", "numbers: [1, -0x2] numbers: 3", "numbers: []"]
        fields += [f"ratio: {self.pick(*FLOATS[:-2], 'Infinity')}", f"on: {self.pick('true', 't', 'False', '1')}"]
        fields += [f"level: {self.pick('LOW', '1')}", "[lib.extra]: 7", r'Part { data: "\xff" }']
        if depth:
            fields += [f'named {self.maybe(":")} [{{ key: "k" value {self.rule(0)} }}]']
            fields += ['any { [type.googleapis.com/lib.Rule] < text: "t" > }'] * (not self.option_import)
        return "{ " + self.pick(" ", ", ", "; ").join(self.random.sample(fields, self.random.randint(0, 3))) + " }"

    def options(self, element: str, *standard: str) -> list[str]:
        rule = f"({self.pick('lib', '.lib')}.{element}_rule)"
        custom = self.pick(f"{rule} = {self.rule()}", f"{rule}.part.data = 'd'", f"{rule}.(lib.extra) = 1")
        options = [custom, *(f"(lib.{element}_marks) = {self.pick(*FLOATS)}" for _ in range(2)), *standard]
        return [each for each in options if self.random.random() < 0.15]

    def statements(self, element: str, *standard: str) -> str:
        return " ".join(f"option {each};" for each in self.options(element, *standard))

    def brackets(self, element: str, *given: str) -> str:
        options = [*filter(None, given), *self.options(element)]
        return f"[{', '.join(options)}]" if options else ""

    def visibility(self) -> str:
        return self.pick("", "local ", "export ") if self.syntax == "2024" else ""

    def reserved(self) -> str:
        name = "gone" if self.editions else self.pick('"gone"', '"not a name"')
        return self.maybe(f"reserved {name};") + self.maybe("reserved 900, 910 to 920;")

    def enum(self, scope: str) -> str:
        name = f"E{next(self.serial)}"
        closed = self.maybe("option features.enum_type = CLOSED;") if self.editions and not self.implicit else ""
        first = self.pick("0", "-1") if closed or self.syntax == "proto2" else "0"
        values = f"{name}_A = {first} {self.brackets('enumvalue')}; {name}_B = 0x7fffffff;"
        values += self.maybe(f"option allow_alias = true; {name}_C = {first};")
        self.enums.append(f"{scope}.{name}")
        return f"{self.visibility()}enum {name} {{ {closed} {self.statements('enum')} {values} {self.reserved()} }}"

    def message(self, scope: str, depth: int) -> str:
        name = f"M{next(self.serial)}"
        known = len(self.types)
        self.types += [name, f"{scope}.{name}"]
        parts = [self.statements("message", "deprecated = true"), self.reserved()]
        words = self.random.sample(KEYWORDS, 6)
        for _ in range(self.random.randint(1, 6)):
            match self.pick("field", "field", "field", "field", "oneof", "map", "message", "enum", "alike"):
                case "oneof":
                    fields = " ".join(self.field(in_oneof=True) for _ in range(self.random.randint(1, 3)))
                    parts.append(f"oneof o{next(self.serial)} {{ {self.statements('oneof')} {fields} }}")
                case "map":
                    number, value = next(self.serial), self.pick("bytes", "string", *self.types)
                    feature = self.maybe("features.utf8_validation = NONE") * (self.editions and value == "string")
                    options = self.brackets("field", feature)
                    parts.append(f"map<{self.pick(*KEYS)}, {value}> a_map{number} = {number} {options};")
                case "message" if depth:
                    parts.append(self.message(f"{scope}.{name}", depth - 1))
                case "enum":
                    parts.append(self.enum(f"{scope}.{name}"))
                case "alike":
                    number = next(self.serial)
                    other = "userId" if self.syntax == "proto2" else "userid"
                    parts += [self.field(name=f"user_id{number}"), self.field(name=f"{other}{number}")]
                case _:
                    parts.append(self.field(name=self.maybe(words.pop())))
        if self.syntax != "proto3":
            parts.append(self.maybe(f"extensions 1000, 2000 to max {self.brackets('extensionrange')};"))
        del self.types[known]
        return f"{self.visibility()}message {name} {{\n" + "\n".join(filter(None, parts)) + "\n}"

    def field(self, name: str = "", in_oneof: bool = False) -> str:
        number = next(self.serial)
        labels = {"proto2": ["optional", "optional", "required"], "proto3": ["", "optional"]}.get(self.syntax, [""])
        label = "" if in_oneof else self.pick("repeated", *labels)
        if self.syntax == "proto2" and self.maybe("group", 0.1):
            return f"{label} group Group{number} = {number} {{ optional int32 x = 1; }}"
        kind = self.pick(self.pick(*DEFAULTS), self.pick(*DEFAULTS), self.pick(*self.types), self.pick(*self.enums))
        is_message, repeated = kind in self.types, label == "repeated"
        label = "optional" if is_message and label == "required" else label
        options = [self.maybe(f'json_name = "j{number}"', 0.1), self.maybe("deprecated = true", 0.1)]
        explicit = self.syntax != "proto3" and not self.implicit
        if repeated and not is_message and kind not in ("string", "bytes"):
            encoding = f"features.repeated_field_encoding = {self.pick('PACKED', 'EXPANDED')}"
            options.append(self.maybe(encoding if self.editions else f"packed = {self.pick('true', 'false')}"))
        elif self.editions and is_message:
            options.append(self.maybe(f"features.message_encoding = {self.pick('DELIMITED', 'LENGTH_PREFIXED')}"))
        elif self.editions and not repeated and not in_oneof and self.maybe("presence"):
            presence = self.pick("EXPLICIT", "LEGACY_REQUIRED", "IMPLICIT" if kind in DEFAULTS else "EXPLICIT")
            options.append(self.pick("features.field_presence = %s", "features = { field_presence: %s }") % presence)
            explicit = presence != "IMPLICIT"
        if explicit and not repeated and not is_message:
            options.append(self.maybe(f"default = {self.pick(*DEFAULTS.get(kind, [kind.split('.')[-1] + '_B']))}"))
        return f"{label} {kind} {name or f'f{number}'} = {number} {self.brackets('field', *options)};"

    def service(self) -> str:
        request, response = (f"({self.maybe('stream')} {self.pick(*self.types)})" for _ in range(2))
        body = self.pick(";", f"{{ {self.statements('method', 'idempotency_level = IDEMPOTENT')} }}")
        return f"service Api {{ {self.statements('service')} rpc Call{request} returns {response} {body} }}"


def fill(message: Message, rng: random.Random, depth: int = 2) -> Message:
    """Sets the required fields and some of the others."""

    def scalar(field: FieldDescriptor) -> object:
        if field.enum_type:
            return rng.choice(field.enum_type.values).number
        if field.cpp_type == field.CPPTYPE_STRING:
            return rng.choice([b"", b"\xff"] if field.type == field.TYPE_BYTES else ["", "é"])
        return rng.choice([False, True] if field.type == field.TYPE_BOOL else [0, 7])

    for field in message.DESCRIPTOR.fields:
        if not field.is_required and (depth == 0 or rng.random() < 0.3):
            continue
        value = getattr(message, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, item = field.message_type.fields
            if item.message_type:
                fill(value[scalar(key)], rng, depth - 1)
            else:
                value[scalar(key)] = scalar(item)
        elif field.message_type:
            fill(value.add() if field.is_repeated else value, rng, depth - 1).SetInParent()
        elif field.is_repeated:
            value.extend([scalar(field), scalar(field)])
        else:
            setattr(message, field.name, scalar(field))
    return message
