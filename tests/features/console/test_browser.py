"""The main flows in Chromium, with the stylesheet, the script and the content security policy in effect."""

import pytest
from selenium.webdriver import ActionChains, Keys

from features.console import data
from harness import topics
from harness.clients.browser import Browser
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses

pytestmark = pytest.mark.full


def test_a_topic_is_created_configured_and_deleted(browser: Browser, site: Site) -> None:
    browser.open(site.url + "topics")
    browser.click("Create topic")
    browser.fill(name="clicks", partitions=2)
    browser.click("Create topic")
    browser.click("Settings")
    browser.click("Edit retention.ms")
    browser.fill(value=90_000)
    browser.click("Save")
    browser.wait_text("1.5 min")
    browser.find('form[action="delete"] [name="confirm"]').send_keys("clicks")
    browser.click("Delete topic")
    browser.wait_text("Create topic")
    assert site.get("topics/clicks").status == 404


def test_the_console_resets_a_groups_offsets_and_deletes_the_group(
    browser: Browser, site: Site, shared_cluster: OttlaProcesses
) -> None:
    data.lagging_group(shared_cluster, "billing", "invoices")
    browser.open(site.url + "groups")
    browser.click("billing")
    browser.click("Reset offsets")
    browser.fill(to="shift", shift=-3)
    browser.click("Preview")
    browser.click("Apply these offsets")
    browser.click("Delete group")
    browser.driver.switch_to.alert.dismiss()
    assert data.committed(shared_cluster, "billing") == [1]
    browser.click("Delete group")
    browser.driver.switch_to.alert.accept()
    browser.find("[type=search]")
    assert data.committed(shared_cluster, "billing") == []


def test_the_keyboard_navigates_and_the_theme_persists(browser: Browser, site: Site) -> None:
    background = "getComputedStyle(document.body).backgroundColor"
    browser.open(site.url)
    before = browser.evaluate(background)
    browser.click("Switch between light and dark")
    ActionChains(browser.driver).send_keys("gt").perform()
    browser.find("[type=search]")
    ActionChains(browser.driver).send_keys("/gone", Keys.ENTER).perform()
    browser.wait_text("Nothing matches")
    assert "topics?q=gone" in browser.driver.current_url and browser.evaluate(background) != before


def test_no_console_page_is_wider_than_a_phone_screen(
    browser: Browser, site: Site, shared_cluster: OttlaProcesses
) -> None:
    name = "long" * 50
    data.lagging_group(shared_cluster, name, name)
    browser.resize(375)
    for path in (
        "", "topics", "topics/+new", "topics/+deleted", f"topics/{name}", f"topics/{name}/settings",
        f"topics/{name}/messages", "brokers", "brokers/1", "brokers/1/configs", "groups",
        f"groups/view?id={name}", f"groups/reset?id={name}&to=latest", "registry", "transactions", "security/quotas",
    ):
        browser.open(site.url + path)
        assert browser.evaluate("document.documentElement.scrollWidth") <= 375, path


def test_the_console_shows_a_failover_without_a_page_reload(browser: Browser, cluster: OttlaProcesses) -> None:
    topics.create(cluster.bootstrap, "orders", partitions=6)
    browser.open(Site(cluster.nodes[1].http).url)
    browser.find('[data-broker="2"] .leader')
    browser.evaluate("document.querySelector('.map a').focus()")
    cluster.kill(2)
    browser.wait_text("Broker 2 is down and 6 partitions are under-replicated.")
    assert len(browser.all('[data-broker="2"] .offline')) == len(browser.all(".map .leader")) == 6
    cluster.restart(2)
    browser.wait_text("The cluster is healthy.")
    assert browser.evaluate("document.activeElement.textContent") == "orders"
    cluster.kill(1)
    browser.wait_text("cannot be refreshed")
