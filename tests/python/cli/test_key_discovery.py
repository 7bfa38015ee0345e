"""Key discovery for OpenID issuers, with an issuer on loopback."""

import base64
import contextlib
import functools
import http.client
import http.server
import json
import socket
import subprocess
import threading
import urllib.error
from concurrent.futures import ThreadPoolExecutor

import pytest
import trustme
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from issuers import DOCUMENT, KEYS, Issuer, Key, encode
from polling import until
from servers import BINARY, PATIENCE, Cluster, Server, environment, metric
from test_notification_scenarios import Stage
from test_notifications import advance_until, history, run, serve_webhook
from test_on_call import Node


def status(server, token, method="SubmitTask"):
    try:
        Node(getattr(server, "port", server)).call(method, {"authorization": f"Bearer {token}"}, queue="mail")
    except urllib.error.HTTPError as error:
        return error.code
    return 200


@pytest.fixture
def issuer(clock):
    with Issuer(now=clock.now) as issuer:
        yield issuer


def test_new_key_works_at_once_and_a_withdrawn_one_stops_within_an_hour(start, issuer, clock, tmp_path):
    server = start(issuer.access_file(tmp_path), clock=clock)
    old = issuer.token()
    assert status(server, old) == 200
    issuer.rotate()
    assert [status(server, issuer.token()), status(server, old)] == [200, 200]
    del issuer.keys[1]
    clock.advance(3600)
    until(lambda: status(server, old) == 401)
    assert status(server, issuer.token()) == 200


def test_flood_of_unknown_keys_admits_nobody_and_only_delays_a_rotation(start, issuer, clock, tmp_path):
    server = start(issuer.access_file(tmp_path), clock=clock)
    assert status(server, issuer.token()) == 200
    with Issuer() as other, ThreadPoolExecutor(8) as pool:
        stranger = other.keys[0]
        header = {"jku": other.url + KEYS, "x5u": other.url + KEYS, "jwk": stranger.public()}
        forged = [issuer.token(Key(), header) for _ in range(200)] + [issuer.token(stranger, header), other.token()]
        forged.append(issuer.token(stranger, {"kid": issuer.keys[0].id}))
        assert set(pool.map(lambda token: status(server, token), forged)) <= {401, 503}
        assert other.requests == []
    assert issuer.downloads() <= 3
    issuer.rotate()
    rotated = issuer.token()
    assert status(server, rotated) in (200, 503), "clients retry it"
    clock.advance(61)
    assert status(server, rotated) == 200
    assert status(server, forged[0]) == 401


def test_rsa_modulus_with_a_leading_zero_in_padded_standard_base64(start, issuer, tmp_path):
    key = rsa.generate_private_key(65537, 2048)
    modulus = base64.b64encode(key.public_key().public_numbers().n.to_bytes(257, "big")).decode()
    issuer.responses[KEYS] = (200, {}, {"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]})
    message = encode(b'{"alg": "RS256"}') + "." + issuer.token().split(".")[1]
    signature = key.sign(message.encode(), padding.PKCS1v15(), hashes.SHA256())
    assert status(start(issuer.access_file(tmp_path)), f"{message}.{encode(signature)}") == 200


def rsa_signers():
    key = rsa.generate_private_key(65537, 2048)
    jwk = {"kty": "RSA", "n": encode(key.public_key().public_numbers().n.to_bytes(256, "big")), "e": "AQAB"}
    for bits, digest in [(256, hashes.SHA256()), (384, hashes.SHA384()), (512, hashes.SHA512())]:
        for name, scheme in [("RS", padding.PKCS1v15()), ("PS", padding.PSS(padding.MGF1(digest), bits // 8))]:
            yield f"{name}{bits}", jwk, functools.partial(key.sign, padding=scheme, algorithm=digest)


def ec_signer(bits, curve, digest):
    key, size = ec.generate_private_key(curve), bits // 8
    point = key.public_key().public_numbers()
    jwk = {"kty": "EC", "crv": f"P-{bits}", "x": encode(point.x.to_bytes(size, "big")), "y": encode(point.y.to_bytes(size, "big"))}

    def sign(message):
        return b"".join(part.to_bytes(size, "big") for part in decode_dss_signature(key.sign(message, ec.ECDSA(digest))))

    return f"ES{bits}", jwk, sign


def test_each_algorithm_accepts_only_its_own_signature(start, issuer, tmp_path):
    signers = [*rsa_signers(), ec_signer(256, ec.SECP256R1(), hashes.SHA256()), ec_signer(384, ec.SECP384R1(), hashes.SHA384())]
    signers.append(("EdDSA", issuer.keys[0].public(), issuer.keys[0].private.sign))
    issuer.responses[KEYS] = (200, {}, {"keys": [jwk for _, jwk, _ in signers]})
    server, claims = start(issuer.access_file(tmp_path)), issuer.token().split(".")[1]
    names = [name for name, _, _ in signers]

    def is_accepted(name, sign):
        message = encode(json.dumps({"alg": name}).encode()) + "." + claims
        return status(server, f"{message}.{encode(sign(message.encode()))}") == 200

    assert [name for name, _, sign in signers if is_accepted(name, sign)] == names
    assert [(name, own) for name in [*names, "HS256"] for own, _, sign in signers if name != own and is_accepted(name, sign)] == []


def endless(handler):
    handler.send_response(200)
    handler.end_headers()
    while True:
        handler.wfile.write(b" " * 65536)


def test_bad_responses_keep_the_earlier_keys_and_name_their_cause(start, issuer, clock, tmp_path):
    server = start(issuer.access_file(tmp_path), clock=clock)
    assert status(server, issuer.token()) == 200
    with Issuer() as other:
        for path, response, cause in [
            (DOCUMENT, (302, {"location": other.url + DOCUMENT}, b""), "redirects are not followed"),
            (DOCUMENT, (200, {}, {"issuer": other.url, "jwks_uri": other.url + KEYS}), "must be exactly the same"),
            (DOCUMENT, (200, {}, {"issuer": issuer.url, "jwks_uri": "file:///keys"}), "must be an https:// URL"),
            (DOCUMENT, (200, {}, b"<html>"), "not a JSON object with the strings"),
            (KEYS, (500, {}, {"keys": [other.keys[0].public()]}), "HTTP status 500"),
            (KEYS, (200, {}, b"[" * 100_000), "not a JSON object with a list of keys"),
            (KEYS, (200, {}, {"keys": [other.keys[0].public()] * 201}), "more than 200 keys"),
            (KEYS, endless, "larger than 1048576 bytes"),
        ]:
            issuer.responses = {path: response}
            clock.advance(3600)
            until(lambda cause=cause: cause in server.stderr())
            assert status(server, issuer.token()) == 200
            assert status(server, issuer.token(other.keys[0])) in (401, 503)
        assert other.requests == []


def test_hanging_provider_stops_neither_the_node_nor_its_calls(start, issuer, tmp_path):
    released = threading.Event()
    issuer.responses[DOCUMENT] = lambda _: released.wait(PATIENCE)
    server = start(issuer.access_file(tmp_path))
    assert status(server, issuer.token()) == 503
    assert history(Node(server.port)) == []
    issuer.responses.clear()
    released.set()
    until(lambda: status(server, issuer.token()) == 200)


@pytest.mark.slow
def test_stored_keys_outlast_a_restart_for_a_day_and_an_incident_comes_first(issuer, tmp_path):
    options = (issuer.access_file(tmp_path), "--acceptable-wait=off")
    with serve_webhook() as webhook, Stage(tmp_path / "node", webhook, options) as stage:
        issuer.now, server = stage.clock.now, stage.server
        until(lambda: list(stage.home.rglob("issuer-keys-" + "?" * 16)))
        issuer.stop()
        server.stop()
        server.start_again()
        assert status(server, issuer.token()) == 200
        until(lambda: "cannot download" in server.stderr())
        stage.clock.advance(15 * 60)
        advance_until(stage.clock, lambda: "issuer opened" in webhook.events())
        [incident] = [one for one in history(stage.node) if one["kind"] == "issuer"]
        assert issuer.url in incident["text"] and "refused" in incident["text"]
        until(lambda: metric(server.http_port, "corndogs_issuer_keys_stale") == 1)
        assert status(server, issuer.token()) == 200
        stage.clock.advance(24 * 3600)
        until(lambda: status(server, issuer.token()) == 503)
        issuer.start()
        advance_until(stage.clock, lambda: "issuer resolved" in webhook.events())
        assert status(server, issuer.token()) == 200


def test_private_ca_and_a_rotating_token_file(start, clock, tmp_path):
    ca = trustme.CA()
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("first\n")
    with Issuer(ca, clock.now) as issuer, Issuer(ca) as api_server:
        api_server.keys = issuer.keys
        issuer.responses[DOCUMENT] = (200, {}, {"issuer": issuer.url, "jwks_uri": api_server.url + KEYS})
        server = start(issuer.access_file(tmp_path, 'discover = true\nca = "ca.crt"\ntoken_file = "token"'), clock=clock)
        until(lambda: "certificate" in server.stderr())
        assert status(server, issuer.token()) == 503 and issuer.requests == []
        (tmp_path / "token").write_text("\ufeffsecond\r\n", encoding="utf-8")
        ca.cert_pem.write_to_path(tmp_path / "ca.crt")
        clock.advance(61)
        until(lambda: status(server, issuer.token()) == 200)
        assert set(issuer.requests + api_server.requests) == {(DOCUMENT, "Bearer second"), (KEYS, "Bearer second")}


def test_token_goes_to_no_other_host_without_a_private_ca_and_keys_url_skips_the_document(start, issuer, tmp_path):
    (tmp_path / "token").write_text("secret")
    with Issuer() as other, Issuer() as direct:
        other.keys = issuer.keys
        issuer.responses[DOCUMENT] = (200, {}, {"issuer": issuer.url, "jwks_uri": other.url + KEYS})
        server = start(issuer.access_file(tmp_path, 'discover = true\ntoken_file = "token"'))
        assert status(server, issuer.token()) == 200
        assert other.requests == [(KEYS, None)]
        issuer.access_file(tmp_path, f'discover = true\nkeys_url = "{direct.url}{KEYS}"')
        until(lambda: direct.requests)
        until(lambda: status(server, issuer.token(direct.keys[0])) == 200)
        assert {path for path, _ in direct.requests} == {KEYS}
        assert status(server, issuer.token()) != 200


def test_removed_issuer_is_not_contacted_although_an_idle_connection_remains(start, issuer, clock, tmp_path):
    server = start(issuer.access_file(tmp_path), clock=clock)
    with Issuer(now=clock.now) as successor, contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as idle:
        headers = {"content-type": "application/json", "authorization": f"Bearer {issuer.token()}"}
        idle.request("POST", "/corndogs.v1alpha1.CorndogsService/GetQueues", "{}", headers)
        assert idle.getresponse().status == 200
        successor.access_file(tmp_path)
        until(lambda: status(server, successor.token()) == 200)
        before = issuer.downloads()
        for count in (successor.downloads() + 1, successor.downloads() + 2):
            clock.advance(3600)
            until(lambda count=count: successor.downloads() >= count)
        assert issuer.downloads() == before


@pytest.mark.slow
def test_worker_whose_key_is_never_published_is_reported(issuer, tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "node", webhook, (issuer.access_file(tmp_path),)) as stage:
        issuer.now, unpublished = stage.clock.now, Key()
        assert status(stage.server, issuer.token(), "GetNextTask") == 200
        [(_, line)] = stage.play([lambda *_: status(stage.server, issuer.token(unpublished), "GetNextTask")], 3)
        assert "GetNextTask calls of shop are being rejected: the signing keys" in line


def test_download_uses_the_https_proxy(tmp_path, monkeypatch):
    ca, tunnels = trustme.CA(), []
    ca.cert_pem.write_to_path(tmp_path / "ca.crt")

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_CONNECT(self):
            tunnels.append(self.path)
            with socket.create_connection(("127.0.0.1", issuer.port)) as upstream:
                self.send_response(200)
                self.end_headers()
                threading.Thread(target=copy, args=(self.connection, upstream), daemon=True).start()
                copy(upstream, self.connection)

    def copy(source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)

    with Issuer(ca) as issuer, http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        issuer.url = "https://login.invalid"
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{proxy.server_port}")
        server = Server(tmp_path, issuer.access_file(tmp_path, 'discover = true\nca = "ca.crt"'))
        try:
            until(lambda: status(server, issuer.token()) == 200)
        finally:
            server.stop()
            proxy.shutdown()
    assert set(tunnels) == {"login.invalid:443"}


def test_check_contacts_nobody_and_rejects_a_second_definition_that_a_node_tolerates(start, issuer, tmp_path):
    option, file = issuer.access_file(tmp_path), tmp_path / "access"
    assert run("access", "check", file).returncode == 0 and issuer.requests == []
    file.write_text(file.read_text() + f'[[issuer]]\nname = "{issuer.url}"\naudience = "cli"\ndiscover = true\n')
    checked = run("access", "check", file)
    assert checked.returncode != 0 and "more than once" in str(checked.stderr)
    server = start(option)
    assert [status(server, issuer.token()), status(server, issuer.token(aud="cli"))] == [200, 401]


def test_jwt_with_hundreds_of_groups_works_in_the_command_line(start, issuer, tmp_path):
    server = start(issuer.access_file(tmp_path))
    token = issuer.token(groups=[f"cn=group-{number:04},ou=engineering,dc=example,dc=com" for number in range(600)])
    assert len(token) > 40_000
    (tmp_path / "token").write_text(token)
    Node(server.port).run("task", "submit", "-q", "mail", "--payload", "x", "--token-file", tmp_path / "token")


@pytest.mark.slow
def test_worker_that_only_claims_is_reported_when_its_key_file_is_outdated(issuer, tmp_path):
    (tmp_path / "keys.json").write_text(json.dumps({"keys": [issuer.keys[0].public()]}))
    with serve_webhook() as webhook, Stage(tmp_path / "node", webhook, (issuer.access_file(tmp_path, 'keys = "keys.json"'),)) as stage:
        assert status(stage.server, issuer.token(), "GetNextTask") == 200
        issuer.rotate()
        assert stage.play([lambda *_: status(stage.server, issuer.token(sub="stranger"), "GetNextTask")], 2) == []
        [(_, line)] = stage.play([lambda _, minute: status(stage.server, issuer.token(jti=minute), "GetNextTask")], 3)
        assert "GetNextTask calls of shop are being rejected: invalid JWT: its signature" in line


@pytest.mark.slow
def test_three_nodes_fail_no_call_through_a_rotation_an_outage_and_a_restart(issuer, tmp_path):
    """Plain calls without retries move tasks through two stages, and `corndogs work` finishes them over its stream."""
    cluster, token = Cluster(tmp_path, issuer.access_file(tmp_path)), tmp_path / "token"

    def renew():
        (tmp_path / "new-token").write_text(issuer.token())
        (tmp_path / "new-token").replace(token)

    def pass_orders():
        for port in cluster.ports:
            node, headers = Node(port), {"authorization": f"Bearer {token.read_text()}"}
            uuid = node.call("SubmitTask", headers, queue="orders", currentState="paid")["task"]["uuid"]
            assert node.call("GetNextTask", headers, queue="orders", currentState="paid")["task"]["uuid"] == uuid
            node.call("UpdateTask", headers, uuid=uuid, queue="orders", newState="packed")
            until(lambda: node.call("GetTask", headers, uuid=uuid)["task"]["currentState"] == "completed")  # noqa: B023

    renew()
    command = [BINARY, "work", "-q", "orders", "--state", "packed", "-a", ",".join(cluster.addresses), "--token-file", token]
    worker = subprocess.Popen([*command, "--", "true"], env=environment(), stderr=subprocess.PIPE, text=True)
    try:
        pass_orders()
        issuer.rotate()
        renew()
        pass_orders()
        issuer.stop()
        pass_orders()
        for node in range(3):
            cluster.processes[node].terminate()
            assert cluster.processes[node].wait(PATIENCE) == 0
            cluster.start(node)
            assert cluster.wait_ready(0, 1, 2)
        pass_orders()
        assert worker.poll() is None
    finally:
        worker.terminate()
        log = worker.communicate(timeout=PATIENCE)[1]
        cluster.stop()
    assert "JWT" not in log, log
