"""Checks a page's accessibility with axe."""

from axe_playwright_python.sync_playwright import Axe

# The whole report is large, and slow to transfer from the browser.
VIOLATIONS = """async options =>
    (await axe.run({...options, resultTypes: ["violations"]})).violations.map(one => [one.id, one.nodes[0].html])"""


def violations(page, **options):
    """Each violated rule, with the first element that violates it."""
    # Navigation changes only the URL's fragment, so axe stays loaded.
    if not page.evaluate("'axe' in window"):
        page.evaluate(Axe().axe_script)
    return page.evaluate(VIOLATIONS, options)


def violations_in_dark_scheme(page):
    """The same for the rules about colors: the schemes differ in nothing else."""
    page.emulate_media(color_scheme="dark")
    found = violations(page, runOnly=["color-contrast", "link-in-text-block"])
    page.emulate_media(color_scheme="light")
    return found
