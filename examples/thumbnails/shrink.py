"""Shrinks an 8-bit RGB or RGBA PNG with the standard library. For other formats, add Pillow to a requirements.txt."""

import base64
import struct
import zlib
from typing import Any

SIGNATURE = b"\x89PNG\r\n\x1a\n"
CHANNELS_BY_COLOR_TYPE = {2: 3, 6: 4}


def main(args: dict[str, Any]) -> dict[str, str]:
    """Takes the result of the bucket's `read`, and returns the arguments of its `write`."""
    png = base64.b64decode(args["body"])
    if not png.startswith(SIGNATURE):
        return {"error": f"{args['key']} is not a PNG"}
    width, height, depth, color_type, _, _, interlace = struct.unpack(">IIBBBBB", png[16:29])
    if depth != 8 or color_type not in CHANNELS_BY_COLOR_TYPE or interlace:
        return {"error": f"{args['key']} is not an 8-bit RGB or RGBA image without interlacing"}
    channels = CHANNELS_BY_COLOR_TYPE[color_type]
    step = -(-max(width, height) // args["longest"])
    columns = range(0, width * channels, step * channels)
    rows = [b"".join(row[x : x + channels] for x in columns) for row in decode(png, width, channels)[::step]]
    print(f"{args['key']}: {width}x{height} to {len(columns)}x{len(rows)}")
    header = struct.pack(">IIBBBBB", len(columns), len(rows), depth, color_type, 0, 0, 0)
    pixels = zlib.compress(b"".join(b"\0" + row for row in rows))
    thumbnail = SIGNATURE + chunk(b"IHDR", header) + chunk(b"IDAT", pixels) + chunk(b"IEND", b"")
    return {
        "key": args["key"].replace("uploads/", "thumbnails/", 1),
        "body": base64.b64encode(thumbnail).decode(),
        "contentType": "image/png",
    }


def decode(png: bytes, width: int, channels: int) -> list[bytes]:
    """The rows of pixels."""
    compressed, offset = b"", len(SIGNATURE)
    while offset < len(png):
        length, kind = struct.unpack_from(">I4s", png, offset)
        if kind == b"IDAT":
            compressed += png[offset + 8 : offset + 8 + length]
        offset += 12 + length
    data, size = zlib.decompress(compressed), width * channels
    rows = [bytes(size)]
    for start in range(0, len(data), size + 1):
        # The filters take the pixels left of the image for zero.
        above, row = bytes(channels) + rows[-1], bytearray(channels)
        for x, byte in enumerate(data[start + 1 : start + 1 + size]):
            row.append((byte + predict(data[start], row[x], above[x + channels], above[x])) % 256)
        rows.append(bytes(row[channels:]))
    return rows[1:]


def predict(method: int, left: int, up: int, corner: int) -> int:
    if method == 4:
        return min(left, up, corner, key=lambda value: abs(left + up - corner - value))
    return (0, left, up, (left + up) // 2)[method]


def chunk(kind: bytes, data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))
