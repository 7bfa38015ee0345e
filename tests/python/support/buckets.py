"""An S3 server on this machine (moto), behind a gate that can refuse requests or hold them up."""

import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from servers import PATIENCE, environment, free_ports

KEYS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "us-east-1"}
KEPT_APART = ("host", "connection", "transfer-encoding", "content-length", "date", "server")


class Gate(BaseHTTPRequestHandler):
    """Passes requests on to the S3 server, unless the test decides otherwise."""

    protocol_version = "HTTP/1.1"

    def pass_on(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        refusal = self.server.decide(self.command, self.path)
        if refusal:
            return self.answer(refusal, {}, b"<Error><Code>Refused</Code></Error>")
        headers = {name: value for name, value in self.headers.items() if name.lower() not in KEPT_APART}
        # Otherwise the library says that it is a form.
        headers.setdefault("Content-Type", "application/octet-stream")
        asked = urllib.request.Request(self.server.behind + self.path, body or None, headers, method=self.command)
        try:
            with urllib.request.urlopen(asked, timeout=PATIENCE) as answer:
                return self.answer(answer.status, answer.headers, answer.read())
        except urllib.error.HTTPError as error:
            return self.answer(error.code, error.headers, error.read())

    def answer(self, status, headers, body):
        self.send_response(status)
        for name, value in headers.items():
            if name.lower() not in KEPT_APART:
                self.send_header(name, value)
        length = headers.get("Content-Length") if self.command == "HEAD" else len(body)
        self.send_header("Content-Length", str(length or 0))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = pass_on

    def log_message(self, *_):
        pass


class Buckets:
    """The server; `client` looks past the gate."""

    def __init__(self, home):
        # Every pytest process imports this module, but few need this large library.
        import boto3

        [port] = free_ports(1)
        with open(home / "moto", "w", encoding="utf-8") as log:
            command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        behind = f"http://127.0.0.1:{port}"
        patience = time.monotonic() + PATIENCE
        while True:
            try:
                urllib.request.urlopen(f"{behind}/moto-api/", timeout=PATIENCE).close()
                break
            except OSError:
                assert self.process.poll() is None and time.monotonic() < patience, (home / "moto").read_text()
                time.sleep(0.05)
        names = {"aws_access_key_id": "key", "aws_secret_access_key": "secret", "region_name": "us-east-1"}
        self.client = boto3.client("s3", endpoint_url=behind, **names)
        self.gate = ThreadingHTTPServer(("127.0.0.1", 0), Gate)
        self.gate.behind = behind
        self.gate.decide = lambda _method, _path: None
        threading.Thread(target=self.gate.serve_forever, args=[0.05], daemon=True).start()
        self.environment = environment(**KEYS, AWS_ENDPOINT_URL=f"http://127.0.0.1:{self.gate.server_port}")

    def reset(self):
        """Deletes all buckets, and lets all requests pass."""
        self.gate.RequestHandlerClass = Gate
        self.gate.decide = lambda _method, _path: None
        urllib.request.urlopen(f"{self.gate.behind}/moto-api/reset", b"", timeout=PATIENCE).close()

    def names(self, bucket):
        """The objects in a bucket."""
        return [found["Key"] for found in self.client.list_objects_v2(Bucket=bucket).get("Contents", [])]

    def unfinished(self, bucket):
        """Uploads that were begun, and neither finished nor removed."""
        return self.client.list_multipart_uploads(Bucket=bucket).get("Uploads", [])

    def close(self):
        self.gate.shutdown()
        self.process.terminate()
        self.process.wait(PATIENCE)
