"""The Markdown pages link only to what exists, the index lists every page, and every cited id is defined."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("tests/**/*.md")]
_ID = r"(?<!curve:)\b(?:MU|[B-Z])-\d+\b"


def _links(page: Path) -> list[Path]:
    return [(page.parent / link).resolve() for link in re.findall(r"\]\(([^)#:]+)[#)]", page.read_text())]


def test_every_link_in_the_docs_resolves() -> None:
    assert [f"{page.name}: {link}" for page in PAGES for link in _links(page) if not link.exists()] == []


def test_every_link_to_a_heading_resolves() -> None:
    def anchors(page: Path) -> set[str]:
        headings = re.findall(r"^#+ (.*)", page.read_text().lower(), re.MULTILINE)
        return {re.sub(r"[^\w -]", "", heading).replace(" ", "-") for heading in headings}

    links = [(page, *link) for page in PAGES for link in re.findall(r"\]\(([^)#:]*)#([^)]+)\)", page.read_text())]
    broken = [link for link in links if link[2] not in anchors(link[0].parent / link[1] if link[1] else link[0])]
    assert broken == []


def test_every_id_that_the_docs_cite_is_defined_in_a_table() -> None:
    cells = [cell for page in PAGES for cell in re.findall(r"^\| ([^|]+) \|", page.read_text(), re.MULTILINE)]
    defined = set()
    for cell in (cell for cell in cells if re.fullmatch(rf"{_ID}(?:(?:, | – ){_ID})*", cell)):
        defined |= set(re.findall(_ID, cell))
        for prefix, first, last in re.findall(r"(\w+)-(\d+) – \w+-(\d+)", cell):
            defined |= {f"{prefix}-{number}" for number in range(int(first), int(last))}
    sources = [path for pattern in ("crates/**/*.rs", "tests/**/*.rs", "tests/**/*.py") for path in ROOT.glob(pattern)]
    cited = {(name, path.name) for path in PAGES + sources for name in re.findall(_ID, path.read_text())}
    assert sorted(citation for citation in cited if citation[0] not in defined) == []


def test_every_source_file_that_the_docs_name_exists() -> None:
    sources = [str(path) for top in ("crates", "tests") for path in (ROOT / top).rglob("*.*")]
    named = [(page, name) for page in PAGES for name in re.findall(r"`([\w/-]+\.(?:rs|py))`", page.read_text())]
    assert [f"{page.name}: {name}" for page, name in named if not any(s.endswith(f"/{name}") for s in sources)] == []


def test_every_page_of_the_docs_is_in_the_index() -> None:
    listed = {*_links(ROOT / "docs/README.md"), *_links(ROOT / "docs/architecture.md")}
    assert [page.name for page in ROOT.glob("docs/*/*.md") if page.resolve() not in listed] == []
