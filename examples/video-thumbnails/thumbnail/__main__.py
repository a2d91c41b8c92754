"""Takes one frame of a video, and scales it down."""

import base64
import subprocess
from pathlib import PurePath
from typing import Any


def main(args: dict[str, Any]) -> dict[str, str]:
    """`video` is a URL, or a file beside this one."""
    video, second, width = args["video"], float(args["second"]), int(args["width"])
    source = ["-ss", str(second), "-i", video]
    frame = ["-frames:v", "1", "-vf", f"scale={width}:-1", "-c:v", "png", "-f", "image2pipe", "-"]
    ffmpeg = subprocess.run(["ffmpeg", "-nostdin", "-v", "error", *source, *frame], capture_output=True, check=False)
    if ffmpeg.returncode or not ffmpeg.stdout:
        return {"error": ffmpeg.stderr.decode(errors="replace") or f"{video} has no frame at {second:g} s"}
    name = PurePath(video.partition("?")[0]).stem
    return {"name": f"{name}-{second:g}.png", "png": base64.b64encode(ffmpeg.stdout).decode()}
