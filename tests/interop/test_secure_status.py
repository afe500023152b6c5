"""Who may see the status pages of a store with certificates."""

import base64
import contextlib
import http.client
import json
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import PATIENCE_SECONDS, wait_until
from prometheus_client.parser import text_string_to_metric_families
from test_report import open_page

GUARDED = ["/metrics", "/", "/view.json", "/assets/page.js"]
PROBES = ["/healthz", "/readyz", "/readyz?cluster"]


@pytest.fixture(scope="module")
def fetch(secure):
    """Returns the status and the text of a page. The context None means plain HTTP."""
    secure.run("cert monitor probe --out probe")
    secure.add_user("viewer", "--role monitor")
    address = secure.status_address("1")

    def fetch(path, context, login=None):
        if context:
            opened = http.client.HTTPSConnection(address, timeout=PATIENCE_SECONDS, context=context)
        else:
            opened = http.client.HTTPConnection(address, timeout=PATIENCE_SECONDS)
        with contextlib.closing(opened):
            opened.request("GET", path, headers={"Authorization": login} if login else {})
            response = opened.getresponse()
            return response.status, response.read().decode()

    return fetch


@pytest.mark.parametrize("user", ["probe", "viewer", "admin"])
def test_monitors_and_administrators_see_all_pages(secure, fetch, user):
    context = secure.context(user)
    wait_until(lambda: [fetch(path, context)[0] for path in GUARDED] == [200] * len(GUARDED))
    families = text_string_to_metric_families(fetch("/metrics", context)[1])
    assert any(family.name.startswith("pinion_") for family in families)
    assert "<html" in fetch("/", context)[1]
    assert json.loads(fetch("/view.json", context)[1])


def test_a_token_is_a_bearer_or_a_password(secure, fetch):
    token = secure.token("viewer")
    for login in f"Bearer {token}", f"Basic {base64.b64encode(f'any:{token}'.encode()).decode()}":
        assert fetch("/metrics", secure.context(), login)[0] == 200
        assert fetch("/metrics", None, login)[0] == 400


def test_a_browser_shows_the_view_with_a_token_in_its_address(secure, fetch, tmp_path):
    address = f"https://viewer:{secure.token('viewer')}@{secure.status_address('1')}/"
    # The browser's profile does not have the cluster's authority.
    wait_until(lambda: "Store 3" in open_page(address, tmp_path, "--ignore-certificate-errors")[0])


def test_others_are_refused(secure, fetch):
    anonymous = secure.context()
    refusal = (403, "user app may not see this page: it needs the role monitor\n")

    def check(path):
        assert fetch(path, anonymous)[0] == 401
        assert fetch(path, anonymous, "Bearer pinion_wrong")[0] == 401
        assert fetch(path, secure.context("app")) == refusal
        assert fetch(path, anonymous, f"Bearer {secure.token('app')}") == refusal

    # The store delays some refusals.
    with ThreadPoolExecutor() as pool:
        list(pool.map(check, [*GUARDED, "/healthz/../metrics", "/metrics?/healthz"]))


def test_a_monitor_of_another_authority_is_refused(secure, fetch):
    secure.run("cert authority elsewhere", certs=None)
    secure.run("cert monitor probe --out foreign-probe", certs="elsewhere")
    with pytest.raises((ssl.SSLError, ConnectionError)):
        fetch("/metrics", secure.context("foreign-probe"))


@pytest.mark.parametrize("path", PROBES)
def test_probes_need_no_identity(secure, fetch, path):
    wait_until(lambda: fetch(path, secure.context())[0] == 200)


@pytest.mark.parametrize("path", GUARDED + PROBES)
def test_plain_http_is_refused(fetch, path):
    assert fetch(path, None) == (400, "this store takes only https\n")
