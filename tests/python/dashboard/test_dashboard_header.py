"""The dashboard names its cluster."""

import json
import subprocess

import pytest
from playwright.sync_api import expect
from servers import BINARY, environment


@pytest.mark.parametrize("name", ["", "w" * 64])
def test_header_and_title_name_the_cluster(start, open_page, name):
    server = start(*(["--cluster-name", name] if name else []))
    status = [BINARY, "cluster", "status", "-a", f"127.0.0.1:{server.port}", "--format", "json"]
    digits = json.loads(subprocess.check_output(status, env=environment()))["cluster_id"][:8]
    label = f"{name} ({digits})" if name else digits
    page = open_page(server)
    expect(page).to_have_title(f"Overview · {label} · Corndogs")
    for width in (360, 900, 1280):
        page.set_viewport_size({"width": width, "height": 700})
        expect(page.get_by_role("banner").get_by_text(label)).to_be_in_viewport(ratio=1)
        assert page.evaluate("document.documentElement.scrollWidth") <= width
