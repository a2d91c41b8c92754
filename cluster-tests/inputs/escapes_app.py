"""Serves `escapes.py` as an app: each request makes the attempt that its body names."""

import json
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

import escapes


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        arguments = json.loads(self.rfile.read(int(self.headers["content-length"])))
        body = json.dumps({"response": {"result": escapes.main(arguments)}}).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
