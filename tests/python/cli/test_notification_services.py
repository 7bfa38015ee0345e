"""The formats of chat services, with the rules from their documentation, and delivery through a proxy."""

import json
import re
import select
import socket
import socketserver
import ssl
import threading

import pytest
from test_notifications import advance_until, kill_tasks, new_certificate, run, serve_webhook
from test_on_call import Node

HOSTILE = "@everyone <!channel> <users/all> <at>ann</at> `[here](https://example.com)` {{{DATE(2027-01-01T00:00:00Z)}}"


def google_chat(body):
    assert set(json.loads(body)) == {"text"} and len(body) <= 32_000
    return json.loads(body)["text"]


def discord(body):
    message = json.loads(body)
    assert message["allowed_mentions"] == {"parse": []} and len(message["content"]) <= 2000
    return message["content"]


def teams(body):
    [attachment] = json.loads(body)["attachments"]
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive" and len(body) <= 28_000
    assert attachment["content"]["type"] == "AdaptiveCard"
    return "\n".join("".join(each["text"] for each in block["inlines"]) for block in attachment["content"]["body"])


def ntfy(body):
    assert len(body) <= 4096 and not body.startswith(b"{")
    return body.decode()


def slack(body):
    assert json.loads(body)["cluster"]["name"] == "shop/eu_1"
    return json.loads(body)["text"]


def start_with_test_message(start, clock, webhook, read):
    """Checks that the message starts with the name and id of its cluster. Returns the node and that id."""
    options = ["--notify-url", webhook.url, "--notify-format", read.__name__.replace("_", "-")]
    node = Node(start(*options, "--cluster-name", "shop/eu_1", clock=clock).port)
    assert run("notifications", "test", *node.address).returncode == 0
    text, digits = read(webhook.accepted.popitem()[1][1]), node.json("cluster", "status")["cluster_id"][:8]
    assert "test message" in text and f"shop/eu_1 ({digits})" in text.splitlines()[0]
    return node, digits


def test_slack_message_starts_with_the_name_and_id_of_its_cluster(start, clock):
    with serve_webhook() as webhook:
        start_with_test_message(start, clock, webhook, slack)


@pytest.mark.parametrize("read", [google_chat, discord, teams, ntfy])
def test_a_flood_of_hostile_text_fits_the_service(start, clock, read):
    with serve_webhook() as webhook:
        node, digits = start_with_test_message(start, clock, webhook, read)
        for letter in "abcdefghijkl":
            kill_tasks(node, f"{letter} {HOSTILE} {'é' * 64}", 5, f"{letter * 3} {HOSTILE}")
        advance_until(clock, lambda: webhook.accepted)
        headers, body = webhook.accepted.popitem()[1]
    text = read(body)
    assert headers["content-type"].startswith("text/plain" if read is ntfy else "application/json")
    assert "everyone" in text and not re.search(r"@everyone|<!|<users|<at>|https://example|\{\{", text)
    assert digits in text


@pytest.mark.parametrize("name", ["@everyone", "a`b", "a\nb", "n" * 65])
def test_cluster_name_cannot_be_markup(name):
    ran = run("run", "--check", "--cluster-name", name)
    assert ran.returncode and "must" in ran.stderr, ran


@pytest.mark.parametrize(
    ("service", "given", "requested"),
    [
        ("discord", "/api/webhooks/1/t", "/api/v10/webhooks/1/t?wait=true"),
        ("discord", "/api/v9/webhooks/1/t?wait=false&thread_id=2", "/api/v9/webhooks/1/t?thread_id=2&wait=true"),
        ("slack", "/api/webhooks/1/t", "/api/webhooks/1/t"),
    ],
)
def test_discord_is_asked_for_delays_in_seconds_and_for_a_confirmation(start, service, given, requested):
    with serve_webhook() as webhook:
        node = Node(start("--notify-url", f"http://127.0.0.1:{webhook.server_port}{given}", "--notify-format", service).port)
        assert run("notifications", "test", *node.address).returncode == 0
    assert webhook.last_path == requested


@pytest.mark.parametrize("proxy", ['"http://ann:sesame@{}"', "http://ann:sesame@{} ", "http://CORP\\ann:sesame@{}", "http://ann:sesame^@{}"])
def test_invalid_proxy_is_an_error_unless_the_host_is_exempt(tmp_path, proxy):
    variables = {"HTTPS_PROXY": proxy.format("127.0.0.1:1"), "no_proxy": "", "SSL_CERT_FILE": str(new_certificate(tmp_path)[0])}
    check = ["run", "--check", "--notify-url", "https://127.0.0.1:1/"]
    ran = run(*check, **variables, NO_PROXY="")
    assert ran.returncode and "HTTPS_PROXY" in ran.stderr and "sesame" not in ran.stderr, ran
    assert run(*check, **variables, NO_PROXY="127.0.0.1").returncode == 0


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self):
        request = b"".join(iter(self.rfile.readline, b"\r\n")).decode()
        self.server.requests.append(request)
        with socket.create_connection(self.server.target) as target:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {target: self.connection, self.connection: target}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(65_536):
                other[source].sendall(data)


@pytest.mark.parametrize("no_proxy", ["", "example.com, 127.0.0.1", "*"])
def test_https_proxy_is_used_unless_the_host_is_exempt(start, clock, tmp_path, no_proxy):
    certificate, key = new_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with serve_webhook(tls) as webhook, socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as proxy:
        proxy.daemon_threads, proxy.requests, proxy.target = True, [], webhook.server_address
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        address = f"http://ann:sesame@127.0.0.1:{proxy.server_address[1]}"
        clock.variables |= {"HTTPS_PROXY": address, "NO_PROXY": no_proxy, "no_proxy": "", "SSL_CERT_FILE": str(certificate)}
        node = Node(start("--notify-url", webhook.url.replace("http:", "https:"), clock=clock).port)
        ran = run("notifications", "test", *node.address)
        proxy.shutdown()
    assert ran.returncode == 0 and webhook.accepted, ran
    assert ["Basic YW5uOnNlc2FtZQ==" in request for request in proxy.requests] == ([] if no_proxy else [True])
