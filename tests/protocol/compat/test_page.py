"""Checks that results.md matches the compatibility tests."""

import subprocess
import sys

from protocol.compat import table
from protocol.compat.api_versions import Range
from protocol.compat.table import Case


class TestCompatibilityPage:
    def test_the_page_lists_exactly_the_existing_tests(self) -> None:
        subprocess.run([sys.executable, "-m", "protocol.compat.page", "--check"], check=True)

    def test_a_rendered_page_can_be_parsed(self) -> None:
        cases = [Case("A client", "b", "c d"), Case(table.NOT_YET, "t", "w", difference="not built")]
        results = table.Results(dict.fromkeys(cases, "passed"), {0: Range(3, 13)})
        page = table.render(cases, results, results, [("kcat", "1.7")])
        assert table.listed(page) == [("A client", "b", "c d"), ("Not yet", "t", "w")]
        nothing = table.Results({}, results.apis)
        assert table.render(cases, nothing, nothing, [("kcat", "1.7")], page) == page, "previous results are kept"
