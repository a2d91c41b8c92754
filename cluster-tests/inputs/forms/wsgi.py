"""A WSGI app without a framework. It describes each request; those for `/meet` wait for each other in pairs."""

import json
import os
import threading

pair = threading.Barrier(2)
# A thread that starts on import must be alive in the process that serves.
background = threading.Thread(target=threading.Event().wait, daemon=True)
background.start()


def app(environ, start_response):
    if environ["PATH_INFO"] == "/throw":
        raise RuntimeError("secret")
    if environ["PATH_INFO"] == "/exit":
        os._exit(1)
    if environ["PATH_INFO"] == "/meet":
        pair.wait()
    length = len(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)))
    about = {"scheme": environ["wsgi.url_scheme"], "client": environ["REMOTE_ADDR"], "length": length}
    start_response("200 OK", [])
    yield json.dumps({**about, "started": background.is_alive()}).encode()


def create():
    return app
