"""The browser for tests and screenshots."""

import shutil

# The full browser renders its own interface for each window, which triples the cost of opening a page.
CHROMIUM = shutil.which("chromium-headless-shell") or shutil.which("chromium")
# Otherwise Chromium contacts its vendor's hosts.
OFFLINE = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]


def launch(playwright, *options):
    # Nothing waits for the zygote process, so the CPU time of its renderers would not be reported.
    return playwright.chromium.launch(executable_path=CHROMIUM, args=[*OFFLINE, "--no-zygote", *options])
