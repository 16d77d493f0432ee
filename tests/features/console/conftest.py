"""The browser and the HTTP client of the console tests."""

import shutil
from collections.abc import Iterator

import pytest

from features.console.browser import Browser
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses


@pytest.fixture
def site(shared_cluster: OttlaProcesses) -> Site:
    """The console of node 1."""
    return Site(shared_cluster.nodes[1].http)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    if not (shutil.which("chromium") and shutil.which("chromedriver")):
        pytest.skip("needs Chromium: apt-get install chromium chromium-driver")
    browser = Browser()
    yield browser
    browser.driver.quit()


@pytest.fixture
def browser(chromium: Browser) -> Iterator[Browser]:
    """A desktop window. A script error or a violation of the content security policy fails the test."""
    chromium.resize(1280)
    yield chromium
    chromium.driver.delete_all_cookies()
    chromium.open("about:blank")
    assert not chromium.errors()
