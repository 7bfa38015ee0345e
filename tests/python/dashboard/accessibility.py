"""Checks a page's accessibility with axe."""

from axe_playwright_python.sync_playwright import Axe

# The whole report is large, and slow to transfer from the browser.
VIOLATIONS = """async () => (await axe.run({resultTypes: ["violations"]})).violations.map(one => [one.id, one.nodes[0].html])"""


def violations(page):
    """Each violated rule, with the first element that violates it."""
    # Navigation changes only the URL's fragment, so axe stays loaded.
    if not page.evaluate("'axe' in window"):
        page.evaluate(Axe().axe_script)
    return page.evaluate(VIOLATIONS)
