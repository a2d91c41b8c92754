"""stage_manual.py DESTINATION FILE...: copies these files of docs/, and those outside it that its pages link to."""

import os
import re
import shutil
import sys
from functools import partial
from pathlib import Path

DOCS = Path("docs")
UPWARD_LINK = re.compile(r"\]\((\.\./[^)#]+)[^)]*\)")


def include_target(destination: Path, page: Path, link: re.Match[str]) -> str:
    """Returns the link. If it leaves the manual, it then leads to a copy that browsers show as text."""
    target = Path(os.path.normpath(DOCS / page.parent / link[1]))
    if target.is_relative_to(DOCS):
        return link[0]
    if target.is_dir():
        target /= "README.md"
    copy = Path("files") / f"{str(target).removesuffix('.md')}.txt"
    (destination / copy).parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(target, destination / copy)
    return f"]({os.path.relpath(copy, page.parent)})"


def main(destination: Path, files: list[Path]) -> None:
    summary = (DOCS / "SUMMARY.md").read_text("utf-8")
    for path in files:
        page = path.relative_to(DOCS)
        (destination / page).parent.mkdir(parents=True, exist_ok=True)
        if page.suffix != ".md":
            shutil.copyfile(path, destination / page)
            continue
        if page.name != "SUMMARY.md" and f"]({page})" not in summary:
            sys.exit(f"add {page} to docs/SUMMARY.md")
        text = UPWARD_LINK.sub(partial(include_target, destination, page), path.read_text("utf-8"))
        (destination / page).write_text(text, "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]), [Path(name) for name in sys.argv[2:]])
