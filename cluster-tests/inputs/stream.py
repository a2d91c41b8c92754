"""A web action that streams the body named by `mode`, like `stream.js`."""

import sys
import time
from collections.abc import Iterator

BLOCK = 64 << 10


def events(_count: int) -> Iterator[object]:
    yield "data: é\n\n"
    globals()["gate"]()  # defined by the test
    yield ""
    yield b"data: 2\n\n"


def blocks(count: int) -> Iterator[object]:
    """Block N is filled with the byte N."""
    produced = 0
    try:
        while produced < count:
            produced += 1
            yield bytes([(produced - 1) % 256]) * BLOCK
    finally:
        print(f"closed after {produced}")


def words(_count: int) -> Iterator[object]:
    return iter(["one ", "two"])


def fail(_count: int) -> Iterator[object]:
    yield "partial"
    raise ValueError("it failed")


def number(_count: int) -> Iterator[object]:
    yield "partial"
    yield 7


def exit(_count: int) -> Iterator[object]:
    yield "partial"
    sys.exit(0)


def hang(_count: int) -> Iterator[object]:
    yield "partial"
    time.sleep(3600)


def main(args: dict[str, str]) -> dict[str, object]:
    return {
        "statusCode": args.get("status", "200"),
        "headers": {"Content-Type": args.get("type", "text/plain"), "X-Test": args.get("header", "set")},
        "body": globals()[args["mode"]](int(args.get("count", "0"))),
    }
