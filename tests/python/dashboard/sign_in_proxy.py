"""A mock of a sign-in proxy, which adds its session's JWT to each request."""

import http.client
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ISSUER, AUDIENCE = "https://login.example", "corndogs"
SIGN_IN_PATHS = ("/sign-in", "/oauth2/start")


def jwt(key, **claims) -> str:
    return key.sign({"iss": ISSUER, "aud": AUDIENCE, "exp": time.time() + 86_400, "sub": "ann", "groups": ["staff"], **claims})


class SignInProxy(ThreadingHTTPServer):
    """Forwards requests with `jwt`. While `response` is set to a status, headers and a body, it sends that instead.

    Opening the dashboard without a session leads to a sign-in page, which returns to `/` without the URL's fragment.
    """

    def __init__(self, server, key):
        super().__init__(("127.0.0.1", 0), Handler)
        self.http_port = self.server_port
        self.upstream, self.key = server, key
        self.is_oauth2_proxy = False
        self.paths = []
        self.sign_in()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def sign_in(self):
        self.jwt, self.response = jwt(self.key), None

    def forward(self, method, path, body, headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.upstream.http_port, timeout=60)
        try:
            connection.request(method, path, body, {**headers, "authorization": f"Bearer {self.jwt}"})
            response = connection.getresponse()
            kept = {name: value for name, value in response.getheaders() if name in ("content-type", "content-security-policy")}
            return response.status, kept, response.read()
        finally:
            connection.close()

    def handle_error(self, request, client_address):
        """The browser drops its connections when it navigates."""


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        proxy, path = self.server, self.path.partition("?")[0]
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        proxy.paths.append(self.path)
        if path in SIGN_IN_PATHS:
            proxy.sign_in()
            return 200, {"content-type": "text/html"}, b'<a href="/">Continue</a>'
        if proxy.response:
            return (302, {"location": "/sign-in"}, b"") if path == "/" else proxy.response
        if proxy.is_oauth2_proxy and path == "/oauth2/auth":
            return 202, {}, b""
        status, headers, body = proxy.forward(self.command, self.path, body, self.headers)
        return status, {**headers, **({"gap-auth": "ann"} if proxy.is_oauth2_proxy else {})}, body

    def do_GET(self):
        status, headers, body = self.respond()
        self.send_response(status)
        for name, value in {**headers, "content-length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass
