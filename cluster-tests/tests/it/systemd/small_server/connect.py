"""A function that connects to its node, and counts its container's activations."""

import itertools
import os
import socket
from urllib.parse import urlsplit

calls = itertools.count(1)


def main(_: object) -> dict[str, int]:
    api = urlsplit(os.environ["__OW_API_HOST"])
    socket.create_connection((api.hostname, api.port or 80), timeout=3).close()
    return {"calls": next(calls)}
