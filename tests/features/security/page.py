"""Reads the examples of docs/operations/security.md, so that tests run what the page says."""

import re
from pathlib import Path

_PAGE = Path(__file__).parents[3] / "docs/operations/security.md"


def blocks(heading: str, language: str) -> list[str]:
    """Returns the code blocks of one language in the section with this heading."""
    [section] = re.findall(rf"^## {heading}\n(.*?)(?=^## )", _PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
