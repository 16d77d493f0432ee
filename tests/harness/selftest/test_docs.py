"""The Markdown pages refer only to files that exist, and the index lists every page."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("tests/**/*.md")]


def _links(page: Path) -> list[Path]:
    return [(page.parent / link).resolve() for link in re.findall(r"\]\(([^)#:]+)[#)]", page.read_text())]


def test_every_link_resolves() -> None:
    assert [f"{page.name}: {link}" for page in PAGES for link in _links(page) if not link.exists()] == []


def test_every_named_source_file_exists() -> None:
    sources = [str(path) for top in ("crates", "tests") for path in (ROOT / top).rglob("*.*")]
    named = [(page, name) for page in PAGES for name in re.findall(r"`([\w/-]+\.(?:rs|py))`", page.read_text())]
    assert [f"{page.name}: {name}" for page, name in named if not any(s.endswith(f"/{name}") for s in sources)] == []


def test_every_page_is_in_the_index() -> None:
    listed = {*_links(ROOT / "docs/README.md"), *_links(ROOT / "docs/architecture.md")}
    assert [page.name for page in ROOT.glob("docs/*/*.md") if page.resolve() not in listed] == []
