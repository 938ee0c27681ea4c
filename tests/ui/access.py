"""What pages of other sites cannot do, and how a session ends."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from browser import close, go
from cluster import wait

# Uploads an artifact, cancels a job and reads the list of jobs, in ways that need no permission. Returns whether it could read.
REQUESTS = """async ([cluster, job]) => {
  const body = new FormData();
  body.append("jarfile", await (await fetch("/artifact")).blob(), "foreign.jar");
  await fetch(`${cluster}/jars/upload`, { method: "POST", mode: "no-cors", body }).catch(() => {});
  await fetch(`${cluster}/ui/jobs/${job}/cancel`, { method: "POST", mode: "no-cors", body: new URLSearchParams() }).catch(() => {});
  await new Promise((done) => Object.assign(new Image(), { onerror: done, src: `${cluster}/jobs/${job}/yarn-cancel` }));
  return fetch(`${cluster}/jobs`).then(({ ok }) => ok, () => false);
}"""


def another_site(browser, at, artifact):
    """Under an IP address of loopback the browser sends `Sec-Fetch-Site`, and under other names it does not."""

    class Site(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(Path(artifact).read_bytes() if self.path == "/artifact" else b"<!DOCTYPE html>")

        def log_message(self, *_):
            pass

    job, jars = at.running("slow_sink"), at.get("/jars")["files"]
    page, statuses = browser.new_page(loses_server=True), []
    network = page.context.new_cdp_session(page)
    network.send("Network.enable")
    # This event also has the responses that the browser withholds from the page.
    network.on("Network.responseReceivedExtraInfo", lambda event: statuses.append(event["statusCode"]))
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        for own, cluster in [("127.0.0.1", "127.0.0.1"), ("other.example", "jm-1")]:
            page.goto(f"http://{own}:{site.server_port}/")
            statuses.clear()
            assert not page.evaluate(REQUESTS, [f"http://{cluster}:{at.port}", job]), f"{own} reads"
            # The upload may be cut off before its response.
            assert statuses.count(403) >= 3, f"the requests of {own} did not arrive: {statuses}"
            with page.expect_navigation() as link:
                page.evaluate("url => location.assign(url)", f"http://{cluster}:{at.port}/jobs/{job}/yarn-cancel")
            assert link.value.status == 403, f"a link of {own} cancels"
            page.goto(f"http://{own}:{site.server_port}/")
            with page.expect_navigation() as link:
                page.evaluate("url => location.assign(url)", f"http://{cluster}:{at.port}/ui/jobs")
            assert link.value.status == 200, f"a link of {own} does not open the web UI"
        site.shutdown()
    assert page.goto(f"http://other.example:{at.port}/jobs").status == 403, "a rebound name reads"
    close(page)
    assert (at.running("slow_sink"), at.get("/jars")["files"]) == (job, jars)
    return "nothing submitted, cancelled or read"


def sign_in(page, at, token, path):
    page.goto(at.url(path))
    page.get_by_label("Token").fill(token)
    page.get_by_role("button", name="Sign in").click()
    page.wait_for_url(at.url(path))
    go(page, at.url(path))


def sessions(browser, at, directory):
    """The directory has the tokens file, and the token of each role in a file of that name."""
    viewer, submitter = [(directory / role).read_text().strip() for role in ("viewer", "submitter")]
    first = browser.new_page(loses_server=True)
    sign_in(first, at, viewer, "/ui/logs")
    (cookie,) = first.context.cookies()
    assert viewer not in cookie["value"], "the cookie is the token"
    with first.expect_download() as download:
        first.get_by_role("link", name="Download").click()
    assert "INFO" in Path(download.value.path()).read_text()

    second = first.context.new_page()
    go(second, at.url("/ui/submit"))
    assert second.locator("form[data-upload]").count() == 1 and second.locator("form[data-upload]").is_hidden()
    first.get_by_role("button", name="Sign out").click()
    second.get_by_label("Token").wait_for()
    first.context.add_cookies([cookie])
    assert first.request.get(at.url("/ui/logs")).status == 401, "a copy of the cookie outlives the sign-out"

    sign_in(second, at, submitter, "/ui/cluster")
    maintenance = second.locator("button.action", has_text="Start maintenance")
    wait("the actions", maintenance.count)
    assert maintenance.is_hidden()
    (directory / "tokens").write_text("")
    second.get_by_label("Token").wait_for()
    close(first)
    return "sign-out and revocation lead to the sign-in form"
