"""The Markdown pages link only to what exists, the index lists every page, and every cited guarantee is defined."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
FOLDERS = ("crates", "docs", "tests")
PAGES = [ROOT / "README.md", *(page for folder in FOLDERS for page in ROOT.glob(f"{folder}/**/*.md"))]
GENERATED = [ROOT / "docs/reference/cli.md", ROOT / "docs/reference/configuration.md"]
GUARANTEES = ROOT / "docs/reference/reliability.md"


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


def _cited(pattern: str) -> set[tuple[str, str]]:
    """Returns each match of `pattern` in the pages and the sources, with the name of its file."""
    sources = [path for glob in ("crates/**/*.rs", "tests/**/*.rs", "tests/**/*.py") for path in ROOT.glob(glob)]
    return {(match, path.name) for path in PAGES + sources for match in re.findall(pattern, path.read_text())}


def test_every_cited_guarantee_has_a_section_that_names_its_check() -> None:
    sections = re.findall(r"^### (\S+)\n(.*?)(?=^#)", GUARANTEES.read_text(), re.MULTILINE | re.DOTALL)
    checked = {name for name, text in sections if "\nCheck: " in text}
    cited = _cited(r"[Gg]uarantees?[\s/!#]+\[?`([a-z]+(?:-[a-z]+)+)`")
    assert cited and sorted(citation for citation in cited if citation[0] not in checked) == []


def test_nothing_cites_a_numbered_code() -> None:
    nist_curve = r"P-(?:256|384|521)\b"
    assert sorted(_cited(rf"\b(?!{nist_curve})(?:MU|[B-Z])-\d+\b")) == []


def test_every_path_of_the_repository_in_a_page_is_a_link() -> None:
    path = r"`([\w./-]+\.(?:rs|py)|(?:crates|deploy|docs|findings|proto|tests)/[\w./-]*)`"
    # Code blocks, headings and the text of links cannot hold a link.
    exempt = r"(?s:```.*?```)|(?m:^#.*)|\[[^\]\n]*\]\([^)]*\)"
    prose = {page: re.sub(exempt, "", page.read_text()) for page in PAGES if page not in GENERATED}
    assert [f"{page.name}: {name}" for page, text in prose.items() for name in re.findall(path, text)] == []


def test_every_page_of_the_docs_is_in_the_index() -> None:
    listed = {*_links(ROOT / "docs/README.md"), *_links(ROOT / "docs/adr/README.md")}
    assert [page.name for page in ROOT.glob("docs/*/*.md") if page.resolve() not in listed] == []
