"""With ottla.console.path.prefix, the console uses no path outside of the prefix."""

import html
import re
from collections import Counter, deque
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from harness import settings
from harness.checks.console import commit, create, write
from harness.clients import browser
from harness.clients.browser import request
from harness.nodes import acls, sasl

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-logins")]

KEY, PREFIX = "ottla.console.path.prefix", "/tools/kafka"
TABLE = Path(__file__).parents[3] / "crates/console/src/server.rs"
#: A record that looks like a link.
VALUE = '<a href="/topics">'


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    properties = {KEY: f"{PREFIX}/", "offsets.topic.num.partitions": "1", "super.users": "User:ANONYMOUS"}
    made = sasl.SaslBroker(tmp_path_factory.mktemp("prefix"), browser.address() | acls.PROPERTIES | properties)
    yield made.start()
    made.kill()


def test_stays_below_the_prefix_when_all_pages_are_crawled(broker):
    write(broker, create(broker, "t"), [{"key": "k", "value": VALUE}] * 60)
    commit(broker, "g", "t", {0: 1})
    cookie = browser.session(broker, broker.user, broker.password)
    pages = re.findall(r'^    "(/[^"]*)" =>', TABLE.read_text(), re.MULTILINE)
    assert len(pages) > 30
    waiting = deque([PREFIX, *(f"{PREFIX}{page}?topic=t&group=g&partition=0&offset=0&id=1" for page in pages)])
    seen, visits, served = set(waiting), Counter(), set()
    while waiting:
        url = waiting.popleft()
        status, headers, body = request(broker, url, Cookie=cookie)
        assert status < 500 and "This page does not exist" not in body and "is not below" not in body, url
        served |= {urlsplit(url).path.removeprefix(PREFIX)} if status == 200 else set()
        kind = headers.get("Content-Type", "")
        if "css" in kind or "javascript" in kind:
            assert not re.findall(r"""(?:["'`]|url\()/\w*""", body), url
        attributes = re.findall(r' ([\w-]+)="(/[^"]*)"', body) if "html" in kind else []
        links = [html.unescape(value) for name, value in attributes if name not in ("value", "title", "aria-label")]
        for link in links + ([headers["Location"]] if status == 303 else []):
            path = urlsplit(link).path
            assert path.startswith(f"{PREFIX}/") and path.count(PREFIX) == 1, (url, link)
            if link not in seen and visits[path] < 2:
                seen.add(link)
                visits[path] += 1
                waiting.append(link)
    assert served >= {"/", "/console.css", "/console.js", "/icon.svg", "/topics/tail", "/groups/show"}
    for outside in ("/", "/topics", "/console.js", f"{PREFIX}x/topics"):
        status, _, body = request(broker, outside, Cookie=cookie)
        assert status == 404 and KEY in body, outside


def test_works_in_a_browser_when_there_is_a_prefix(broker, tab):
    # The tab counts each request outside of the prefix as an error.
    tab.origin += PREFIX
    tab.open("/topics/create")
    tab.submit(user=broker.user, password=broker.password)
    assert [cookie["path"] for cookie in tab.context.cookies()] == [f"{PREFIX}/"] * 2
    tab.fill(topic="live")
    tab.until_shown("create live")
    tab.change()
    tab.open("/topics/records", topic="live")
    tab.page.get_by_role("button", name="Start live tail").click()
    write(broker, "live", [{"value": VALUE}])
    tab.until_shown(VALUE)
    tab.click("Log out")
    assert "Log in" in tab.text


@pytest.mark.parametrize("prefix", ["kafka", "//evil.example", "/a/..", '/a"b', "/{name}"])
def test_refuses_to_start_when_the_prefix_is_no_plain_path(new_broker, prefix):
    node = new_broker({KEY: prefix})
    assert node.spawn().wait(settings.PATIENCE) != 0 and "is not a plain absolute path" in node.log
