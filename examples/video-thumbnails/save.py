"""Saves the thumbnails among the results on standard input. Usage: python3 save.py DIRECTORY"""

import base64
import json
import struct
import sys
from pathlib import Path


def save(directory: Path, result: dict[str, str]) -> str:
    png = base64.b64decode(result["png"])
    (directory / result["name"]).write_bytes(png)
    width, height = struct.unpack(">II", png[16:24])
    return f"{result['name']}: {width}x{height}"


def main(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for result in map(json.loads, sys.stdin):
        print(f"failed: {result['error']}" if "error" in result else save(directory, result))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
