"""The `isolated` marker: a second pytest process runs the test and its fixtures in new namespaces.

Mounts, loop devices, links, firewall rules and client threads end with that process, so their names may be fixed.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness.plugins.failures import arguments_for
from harness.process import run_to_end

_INSIDE = "OTTLA_TESTS_ISOLATED"


def _is_delegated(item: pytest.Item) -> bool:
    return item.get_closest_marker("isolated") is not None and _INSIDE not in os.environ


def pytest_itemcollected(item: pytest.Item) -> None:
    if _is_delegated(item):
        item.fixturenames = []  # The inner pytest process sets up the fixtures.


def pytest_runtest_setup(item: pytest.Item) -> None:
    if _is_delegated(item):
        probe = subprocess.run([*_prefix(item), "true"], capture_output=True, text=True, check=False)
        if probe.returncode:
            pytest.skip(f"needs root, util-linux and iproute2 for namespaces: {probe.stderr.strip()}")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not _is_delegated(pyfuncitem):
        return None
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory) / "report.xml"
        command = [*_prefix(pyfuncitem), sys.executable, "-m", "pytest", *arguments_for(pyfuncitem)]
        command += ["--quiet", "--capture=no", "--timeout=0", f"--junit-xml={report}"]
        code = run_to_end(command, {**os.environ, _INSIDE: "1"})
        results = list(ElementTree.parse(report).iterfind(".//testcase/*[@message]")) if report.exists() else []
    message = "\n".join(result.attrib["message"] for result in results)
    if code != 0:
        pytest.fail(message or f"the isolated process exited with {code}", pytrace=False)
    if any(result.tag == "skipped" for result in results):
        pytest.skip(message)
    return True


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main() -> Generator[None, int, int]:
    code = yield
    if _INSIDE in os.environ:
        # The destructor of a client whose cluster is gone may block.
        sys.stdout.flush()
        os._exit(code)
    return code


def _prefix(item: pytest.Item) -> list[str]:
    namespaces = item.get_closest_marker("isolated").args
    unshare = ["env", "unshare", *(f"--{name}" for name in namespaces), "--"] if namespaces else []
    loopback = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"] if "net" in namespaces else []
    return [*unshare, *loopback]
