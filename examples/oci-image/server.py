"""An action that brings its own runtime: it answers POST /init and POST /run on port 8080."""

import json
import os
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        result = {}
        if self.path == "/run":
            name = request["value"].get("name", "stranger")
            result = {"greeting": f"{os.environ['GREETING']}, {name}!"}
        body = json.dumps(result).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


TCPServer(("0.0.0.0", 8080), Handler).serve_forever()
