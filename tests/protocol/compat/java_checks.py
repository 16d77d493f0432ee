"""Lists the checks in `java/*.java`."""

import re
from pathlib import Path

SOURCES = Path(__file__).parent / "java"
_CHECK = re.compile(r'@Check(?:\(needs = "(\w+)"\))?\s+static void (\w+)\(')


def checks(source: str) -> list[tuple[str, str]]:
    """Returns the method name and required API of every `@Check` in a Java source file."""
    return [(name, needs) for needs, name in _CHECK.findall((SOURCES / f"{source}.java").read_text())]
