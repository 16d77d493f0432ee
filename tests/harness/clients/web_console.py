"""Reads the console's pages and submits their forms without a browser."""

from urllib.parse import urljoin

import requests
from bs4 import BeautifulSoup, Tag

from harness.waiting import until

_LIMIT_S = 20


class Site:
    """The console at one HTTP address, optionally with a user name and password."""

    def __init__(self, address: tuple[str, int], auth: tuple[str, str] | None = None) -> None:
        self.url = "http://{}:{}/".format(*address)
        self.session = requests.Session()
        self.session.auth, self.session.trust_env = auth, False
        self.session.headers["Sec-Fetch-Site"] = "same-origin"

    def get(self, path: str = "", /, **query: object) -> "Page":
        return Page(self, self.session.get(urljoin(self.url, path), params=query, timeout=_LIMIT_S))

    def post(self, path: str, /, **form: object) -> "Page":
        return Page(self, self.session.post(urljoin(self.url, path), data=form, timeout=_LIMIT_S))

    def wait(self, path: str, text: str) -> "Page":
        """Reloads a page until it contains `text`."""
        def loaded() -> Page | None:
            return page if text in (page := self.get(path)).text else None

        return until(f"{text!r} on /{path}", 2 * _LIMIT_S, loaded, poll_s=0.2)


class Page:
    """A response after redirects."""

    def __init__(self, site: Site, response: requests.Response) -> None:
        self._site, self.url, self.status = site, response.url, response.status_code
        self.html = BeautifulSoup(response.text, "html5lib")
        self.text = _text(self.html)

    def __repr__(self) -> str:
        return f"<{self.status} {self.url}: {self.text}>"

    def texts(self, selector: str) -> list[str]:
        return [_text(element) for element in self.html.select(selector)]

    def column(self, heading: str, table: str = "table") -> list[str]:
        """Returns the cells below a table heading."""
        return self.texts(f"{table} td:nth-child({self.texts(f'{table} th').index(heading) + 1})")

    def follow(self, label: str) -> "Page":
        return self._site.get(urljoin(self.url, self._find("a", label)["href"]))

    def submit(self, label: str, /, **values: object) -> "Page":
        """Presses a button, with `values` in the named fields of its form and defaults in the others."""
        button = self._find("button", label)
        form = button.find_parent("form")
        controls = [button, *form.select("input, select, textarea")]
        fields = {control["name"]: _value(control) for control in controls if control.has_attr("name")}
        assert values.keys() <= fields.keys() and not button.has_attr("disabled")
        send = self._site.post if form.get("method") == "post" else self._site.get
        return send(urljoin(self.url.partition("?")[0], form.get("action", "")), **fields | values)

    def _find(self, name: str, label: str) -> Tag:
        found = [tag for tag in self.html.select(name) if label in (_text(tag), tag.get("aria-label"))]
        assert found, f"no {name} {label!r} in {self}"
        return found[0]


def _text(tag: Tag) -> str:
    return " ".join(tag.get_text(" ").split())


def _value(control: Tag) -> str:
    if control.name == "select":
        control = control.select_one("[selected]") or control.option
    return control.get("value", control.get_text().strip())
