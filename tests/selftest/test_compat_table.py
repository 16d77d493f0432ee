"""docs/reference/compatibility.md lists the cases that there are."""

import subprocess
import sys

from compat import table
from compat.api_versions import Range
from compat.table import Case


class TestCompatibilityPage:
    def test_it_lists_every_case_and_no_other(self) -> None:
        subprocess.run([sys.executable, "-m", "compat.page", "--check"], check=True)

    def test_what_is_written_is_read_back(self) -> None:
        cases = [Case("A client", "b", "c d"), Case(table.NOT_YET, "t", "w", difference="not built")]
        results = table.Results(dict.fromkeys(cases, "passed"), {0: Range(3, 13)})
        page = table.render(cases, results, results, [("kcat", "1.7")])
        assert table.listed(page) == [("A client", "b", "c d"), ("Not yet", "t", "w")]
        nothing = table.Results({}, results.apis)
        assert table.render(cases, nothing, nothing, [("kcat", "1.7")], page) == page, "kept as it was"
