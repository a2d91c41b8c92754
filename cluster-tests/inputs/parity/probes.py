"""The Python function of the parity test. `TOP_LEVEL` names something further that its top level does."""

import base64
import concurrent.futures
import fcntl
import functools
import http.client
import importlib
import json
import os
import pkgutil
import random
import sqlite3
import subprocess
import tempfile
import threading
import time
import traceback
import urllib.parse
import uuid
from pathlib import Path

HERE = Path(__file__).parent
TOP_LEVEL = os.environ.get("TOP_LEVEL")
LOADED_BY = os.getpid()
GREETING = os.environ["GREETING"]
DATA = (HERE / "data.txt").open("rb", buffering=0)
LOCK = threading.Lock()
GENERATOR = random.Random()
calls = []


@functools.cache
def connection():
    return http.client.HTTPConnection(urllib.parse.urlsplit(os.environ["__OW_API_HOST"]).netloc, timeout=30)


@functools.cache
def database():
    opened = sqlite3.connect(Path(tempfile.mkdtemp()) / "calls.db")
    opened.execute("create table calls (token)")
    return opened


if TOP_LEVEL == "connection":
    connection().request("GET", "/api/v1")
    connection().getresponse().read()
elif TOP_LEVEL == "database":
    database()
elif TOP_LEVEL == "download":
    model_file = Path(tempfile.mkdtemp()) / "model"
    model_file.write_bytes(b"m" * (110 << 20))
    MODEL = model_file.read_bytes()


def api(method, path, body=None):
    key = base64.b64encode(os.environ["__OW_API_KEY"].encode()).decode()
    headers = {"Authorization": "Basic " + key, "Content-Type": "application/json"}
    connection().request(method, "/api/v1/namespaces/_/" + path, None if body is None else json.dumps(body), headers)
    return json.load(connection().getresponse())


def meet(token, callers):
    api("PUT", "triggers/" + token, {})
    for caller in callers:
        while "error" in api("GET", "triggers/" + caller):
            time.sleep(0.05)


def locks(token):
    with LOCK:
        fcntl.flock(DATA, fcntl.LOCK_EX)
        fcntl.flock(DATA, fcntl.LOCK_UN)
        return token


def threads(token):
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        return list(pool.map(lambda index: f"{index} {token}", range(4)))


def child_process(token):
    command = ["sh", "-c", 'cat; echo " $GREETING"; exit 3']
    child = subprocess.run(command, input=token, text=True, capture_output=True, check=False)
    return [child.returncode, child.stdout]


def plug_ins():
    found = pkgutil.iter_modules([str(HERE / "plugins")])
    return [importlib.import_module("plugins." + module.name).NAME for module in found]


def stack_trace(token):
    try:
        return {}[token]
    except KeyError:
        return traceback.format_exc()


def attempt(probe):
    try:
        return probe()
    except Exception as error:  # noqa: BLE001
        return {"failed": repr(error)}


def main(args):
    token = args["token"]
    calls.append(token)
    with tempfile.NamedTemporaryFile("w") as scratch:
        scratch.write(token)
        scratch.flush()
        DATA.seek(0)
        with database() as rows:
            rows.execute("delete from calls")
            rows.execute("insert into calls values (?)", [token])
        meet(token, args["callers"])
        probes = {
            "connection": lambda: [api("GET", "triggers/" + token)["name"] for _ in range(5)],
            "api": lambda: api("POST", "actions/echo?blocking=true&result=true", {"token": token}),
            "temporary file": Path(scratch.name).read_text,
            "database": lambda: database().execute("select token from calls").fetchall(),
            "locks": lambda: locks(token),
            "threads": lambda: threads(token),
            "child process": lambda: child_process(token),
            "seeded random numbers": lambda: random.Random(1).random(),
            "resources": lambda: [DATA.read().decode(), (HERE / "data.txt").read_text(), str(Path.cwd())],
            "plug-ins": plug_ins,
            "stack trace": lambda: stack_trace(token),
            "top level": lambda: [GREETING, len(calls)],
            "memory": lambda: len(b"x" * (args["megabytes"] << 20)),
        }
        answers = {name: attempt(probe) for name, probe in probes.items()}
    numbers = [random.random(), GENERATOR.random(), uuid.uuid4().hex]
    return {"probes": answers, "random": numbers, "isFork": os.getpid() != LOADED_BY}
