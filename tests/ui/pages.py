"""Every page, for a job in each state: nothing fails, everybody can read it, and it fits."""

from axe_playwright_python.sync_playwright import Axe
from browser import close, go

TABS = ["", "?tab=checkpoints", "?tab=exceptions", "?tab=timeline", "?tab=autoscaling", "?tab=configuration"]
OTHERS = ["/", "/ui/jobs", "/ui/taskmanagers", "/ui/taskmanagers/tm-1", "/ui/cluster", "/ui/logs", "/ui/submit", "/ui/configuration"]

# What the first page may cost.
BYTES_MAX, REQUESTS_MAX = 60_000, 3


def every_page(browser, at, others):
    """Looks at those about jobs and at the others, in both themes and widths."""
    jobs = [f"/ui/jobs/{job}{tab}" for job in at.jobs().values() for tab in TABS]
    page = browser.new_page()
    for path in others + jobs:
        with browser.faults.of(path):
            go(page, at.url(path))
            # Forms that a button opens belong to the page.
            page.evaluate("document.querySelectorAll('details').forEach((details) => (details.open = true))")
            for theme, width in [("light", 1280), ("dark", 390)]:
                look(browser.faults, page, f"{path} {theme}, {width} wide", theme, width)
    close(page)
    return f"{len(others + jobs)} pages"


def look(faults, page, name, theme, width):
    page.emulate_media(color_scheme=theme)
    page.set_viewport_size({"width": width, "height": 720})
    over = page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")
    if over > 0:
        faults.append(f"{name}: {over} pixels too wide")
    for violation in Axe().run(page).response["violations"]:
        if violation["impact"] in ("serious", "critical"):
            where = ", ".join(str(node["target"]) for node in violation["nodes"][:3])
            faults.append(f"{name}: {violation['help']} ({violation['id']}): {where}")


def first_page(browser, at):
    """Weighs what comes before somebody sees the first page. The stream, which never ends, comes after it."""
    page = browser.new_page()
    finished = []
    page.on("requestfinished", lambda request: request.url.startswith("http") and finished.append(request))
    page.goto(at.url("/"), wait_until="load")
    sizes = [request.sizes() for request in finished]
    size = sum(size["responseHeadersSize"] + size["responseBodySize"] for size in sizes)
    if size > BYTES_MAX or len(sizes) > REQUESTS_MAX:
        browser.faults.append(f"the first page takes {size} bytes in {[request.url for request in finished]}")
    close(page)
    return f"{size} bytes in {len(sizes)} requests"
