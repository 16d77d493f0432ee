"""The pages link only to what exists, the README lists them all, and what any file cites in them is there."""

import functools
import re
import subprocess
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
GENERATED = [ROOT / "docs/reference/cli.md", ROOT / "docs/reference/configuration.md"]
GUARANTEES = ROOT / "docs/reference/guarantees.md"
_CODE_BLOCK = r"(?ms:^ *```.*?^ *```)"

pytestmark = pytest.mark.skipif(not (ROOT / ".git").exists(), reason="the files to check are those that git tracks")


@functools.cache
def _tracked() -> dict[Path, str]:
    """Returns the content of each tracked text file."""
    names = subprocess.check_output(["git", "-C", ROOT, "ls-files", "-z"], text=True).split("\0")
    contents = {ROOT / name: (ROOT / name).read_bytes() for name in names if (ROOT / name).is_file()}
    return {path: content.decode(errors="replace") for path, content in contents.items() if b"\0" not in content}


def _pages() -> dict[Path, str]:
    return {path: text for path, text in _tracked().items() if path.suffix == ".md"}


def _cited(pattern: str) -> set[tuple[str, str]]:
    """Returns each match of `pattern` in the tracked files but this one, with the path of its file."""
    others = {path: text for path, text in _tracked().items() if path != Path(__file__).resolve()}
    return {(hit, str(path.relative_to(ROOT))) for path, text in others.items() for hit in re.findall(pattern, text)}


def _links(text: str) -> list[str]:
    """Returns the targets of the inline and reference links that stay in the repository."""
    prose = re.sub(_CODE_BLOCK, "", text)
    targets = re.findall(r"\]\(([^)\s]+)[^)]*\)", prose) + re.findall(r"(?m)^\[[^\]]+\]: +(\S+)", prose)
    return [target for target in targets if not re.match(r"[a-z]+:", target)]


def _anchors(text: str) -> set[str]:
    """Returns the anchors that GitHub gives to the headings."""
    headings = re.findall(r"(?m)^#+ (.*)", re.sub(_CODE_BLOCK, "", text).lower())
    counts = Counter(re.sub(r"\]\([^)]*\)|[^\w -]", "", heading).replace(" ", "-") for heading in headings)
    return {*counts, *(f"{name}-{repeat}" for name, count in counts.items() for repeat in range(1, count))}


def _resolves(target: str, page: Path) -> bool:
    name, _, anchor = target.partition("#")
    path = page.parent / name if name else page
    return path.exists() and (not anchor or path.suffix == ".md" and anchor in _anchors(path.read_text()))


def test_every_link_and_its_anchor_resolve() -> None:
    links = [(page, link) for page, text in _pages().items() for link in _links(text)]
    broken = [f"{page.relative_to(ROOT)}: {link}" for page, link in links if not _resolves(link, page)]
    assert links and not broken, "\n".join(broken)


def test_only_headings_outside_code_blocks_are_anchors() -> None:
    text = "# A `b`, c\n```sh\n# comment\n```\n## [Twice](x.md)\n## Twice\n"
    assert _anchors(text) == {"a-b-c", "twice", "twice-1"}


def test_the_table_of_the_readme_lists_every_page() -> None:
    table = re.search(r"(?m)^## Documentation\n\n((?:\|.*\n)+)", _pages()[ROOT / "README.md"])[1]
    listed = {ROOT / link for link in _links(table)}
    assert [page.name for page in _pages() if page.is_relative_to(ROOT / "docs") and page not in listed] == []


def test_every_page_and_heading_that_a_file_cites_exists() -> None:
    page = r"(?:docs/[\w/.-]+|(?:crates|tests)/[\w/-]+/README)\.md(?:#[\w-]+)?"
    # Pages of other projects are cited by their URL.
    cited = {citation for citation in _cited(rf"https?://\S+|\b({page})") if citation[0]}
    broken = sorted(f"{file}: {target}" for target, file in cited if not _resolves(target, ROOT / "README.md"))
    assert cited and not broken, "\n".join(broken)


def test_nothing_cites_a_decision_record() -> None:
    files = sorted({file for _, file in _cited(r"\bADRs?\b|\badr/")})
    assert not files, "\n".join(files)


def test_every_cited_guarantee_has_a_section_that_names_its_check() -> None:
    sections = re.findall(r"^### (\S+)\n(.*?)(?=^#)", GUARANTEES.read_text(), re.MULTILINE | re.DOTALL)
    checked = {name for name, text in sections if "\nCheck: " in text}
    cited = _cited(r"[Gg]uarantees?[\s/!#]+\[?`([a-z]+(?:-[a-z]+)+)`")
    assert cited and sorted(citation for citation in cited if citation[0] not in checked) == []


def test_nothing_cites_a_numbered_code() -> None:
    nist_curve = r"P-(?:256|384|521)\b"
    assert sorted(_cited(rf"\b(?!{nist_curve})(?:MU|[B-Z])-\d+\b")) == []


def test_every_path_of_the_repository_in_a_page_is_a_link() -> None:
    path = r"`([\w./-]+\.(?:rs|py)|(?:crates|deploy|docs|proto|tests)/[\w./-]*)`"
    # Code blocks, headings and the text of links cannot hold a link.
    exempt = r"(?s:```.*?```)|(?m:^#.*)|\[[^\]\n]*\]\([^)]*\)"
    prose = {page: re.sub(exempt, "", text) for page, text in _pages().items() if page not in GENERATED}
    assert [f"{page.name}: {name}" for page, text in prose.items() for name in re.findall(path, text)] == []
