"""Uses the node as its owner and its visitors do."""

import json
import shutil
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from machine import TIMEOUT_SECONDS, Cgroup, run


@dataclass(frozen=True)
class Answer:
    """A response of `server.cjs`. Two are equal if the same process gave them."""

    process: str
    group: Cgroup
    result: object = field(compare=False)


def get(host: str, path: str) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", 3233, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", path, headers={"Host": host})
        response = connection.getresponse()
        return response.status, response.read().decode()


def visit(app: str, path: str = "/") -> Answer:
    code, text = get(f"{app}.localhost", path)
    assert code == 200, f"{app}{path}: {code} {text}"
    body = json.loads(text)
    return Answer(body["id"], Cgroup(Path("/sys/fs/cgroup" + body["group"])), body["result"])


def is_ready() -> bool:
    try:
        return get("127.0.0.1", "/ready")[0] == 200
    except ConnectionRefusedError:
        return False


def status() -> Any:
    return json.loads(run("whisp status --json"))


def project(app: str) -> Path:
    """Returns the app's folder, which has at least the server."""
    folder = Path("/root", app)
    folder.mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("server.cjs"), folder / "server.js")
    return folder


def deploy(app: str, flags: str = "", status: int = 0) -> str:
    return run(f"whisp app deploy {app} {project(app)} {flags}", status)


def logs(app: str) -> str:
    return run(f"whisp app logs {app}")


def invoke(action: str) -> Any:
    return json.loads(run(f"whisp action invoke {action} --result"))
