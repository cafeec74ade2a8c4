"""A webhook. It prints its port, and then each request as a line of JSON. The file `answer` says how to answer."""

import json
import os
import ssl
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from standardwebhooks import Webhook, WebhookVerificationError

os.chdir(sys.argv[1])
webhook = Webhook(Path("secret").read_text().strip())


def rule():
    return Path("answer").read_text().split()


def status_for(body):
    while rule() == ["stall"]:
        time.sleep(0.05)
    match rule():
        case ["limit", size]:
            return 413 if len(body) > int(size) else 200
        case ["refuse", word]:
            return 422 if word.encode() in body else 200
        case ["until", word]:
            return 503 if word.encode() in body else 200
        case [status] if status.isdigit():
            return int(status)
    return 503


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        size = int(self.headers["content-length"])
        body = self.rfile.read(size)
        if len(body) < size:
            return
        try:
            batch, status = webhook.verify(body, dict(self.headers)), status_for(body)
        except WebhookVerificationError:
            batch, status = [], 401
        line = {"id": self.headers["webhook-id"], "authorization": self.headers["authorization"], "path": self.path}
        print(json.dumps(line | {"status": status, "at": time.time(), "batch": batch}), flush=True)
        answer = f"no such order at {self.path}".encode()
        self.send_response(status)
        self.send_header("location", "/elsewhere")
        if status == 429:
            self.send_header("retry-after", "2")
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Handler)
if Path("tls.pem").exists():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("tls.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
print(json.dumps({"port": server.server_port}), flush=True)
server.serve_forever()
