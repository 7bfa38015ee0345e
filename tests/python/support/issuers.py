"""An OpenID issuer on loopback, whose keys rotate and whose responses a test can replace."""

import base64
import http.server
import json
import ssl
import threading
import time
import uuid

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from servers import free_ports

DOCUMENT, KEYS = "/.well-known/openid-configuration", "/keys"


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Key:
    def __init__(self):
        self.id, self.private = uuid.uuid4().hex, Ed25519PrivateKey.generate()

    def public(self):
        return {"kty": "OKP", "crv": "Ed25519", "kid": self.id, "x": encode(self.private.public_key().public_bytes_raw())}

    def sign(self, claims, **header):
        message = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "EdDSA", "kid": self.id, **header}, claims])
        return f"{message}.{encode(self.private.sign(message.encode()))}"


class Issuer:
    """`responses` maps a path to a status, headers and a body, or to a function that writes to the request's handler."""

    def __init__(self, ca=None, now=time.time):
        [self.port] = free_ports(1)
        self.url = f"{'https' if ca else 'http'}://127.0.0.1:{self.port}"
        self.ca, self.now, self.keys, self.responses, self.requests = ca, now, [Key()], {}, []
        self.server = None
        self.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        issuer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                issuer.respond(self)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.server.handle_error = lambda *_: None
        if self.ca:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self.ca.issue_cert("127.0.0.1", "login.invalid").configure_cert(context)
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def stop(self):
        if self.server:
            self.server.shutdown()
            self.server.server_close()
            self.server = None

    def respond(self, handler):
        usual = {DOCUMENT: {"issuer": self.url, "jwks_uri": self.url + KEYS}, KEYS: {"keys": [key.public() for key in self.keys]}}
        response = self.responses.get(handler.path) or (200, {}, usual[handler.path])
        self.requests.append((handler.path, handler.headers.get("authorization")))
        if callable(response):
            response(handler)
            return
        status, headers, body = response
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        handler.send_response(status)
        for name, value in {"content-length": len(body), **headers}.items():
            handler.send_header(name, value)
        handler.end_headers()
        handler.wfile.write(body)

    def downloads(self):
        return sum(path == DOCUMENT for path, _ in self.requests)

    def rotate(self, keep=1):
        """Signs with a new key from now on, and keeps publishing that many earlier ones."""
        self.keys = [Key(), *self.keys[:keep]]

    def token(self, key=None, header=None, **claims):
        usual = {"iss": self.url, "aud": "corndogs", "sub": "worker", "iat": int(self.now()), "exp": int(self.now()) + 7 * 86400}
        return (key or self.keys[0]).sign({**usual, **claims}, **(header or {}))

    def access_file(self, home, settings="discover = true"):
        """Writes a file in which the subject `worker` may operate and anybody may read. Returns the server's option."""
        (home / "new-access").write_text(
            f'[[issuer]]\nname = "{self.url}"\naudience = "corndogs"\n{settings}\n'
            f'[[caller]]\nname = "shop"\nclaims = [{{ iss = "{self.url}", sub = "worker" }}]\n'
            'may = [{ roles = ["operate"], queues = ["*"] }]\n'
            '[anybody]\nmay = [{ roles = ["read"], queues = ["*"] }]\n',
            encoding="utf-8",
        )
        return f"--access={(home / 'new-access').replace(home / 'access')}"
