"""Calls whose outcomes must be the same on a node and with the templates' in-memory client."""

import re
from collections.abc import Callable

from whisp_state import StateError, state

REMOVE = {"op": "delete", "key": "py.a"}
STEPS: list[Callable[[], object]] = [
    lambda: state.get("py.a"),
    lambda: shape(state.put("py.a", "é", if_none_match="*")),
    lambda: state.put("py.a", "b", if_none_match="*"),
    lambda: state.put("py.a", "b", if_match='"999999"'),
    lambda: state.put("py.a", "b", if_match=None),
    lambda: state.put("py.a", "b", ttl=0),
    lambda: state.put("py.a", "b", ttl=366 * 86400),
    lambda: state.put("py.a", "b" * ((1 << 20) + 1)),
    lambda: state.put("user:1", "b"),
    lambda: state.put("py.a", 1),
    lambda: state.increment("py.a"),
    lambda: state.increment("py.n", -2, ttl=3600),
    lambda: state.increment("py.n"),
    lambda: state.get_entry("py.n").expires is None,
    lambda: state.update("py.n", lambda value: [value]),
    lambda: state.get_entry("py.n").expires is None,
    lambda: state.batch([]),
    lambda: state.batch([REMOVE, REMOVE]),
    lambda: state.batch([REMOVE, {"op": "check", "key": "py.none", "if_match": "*"}]),
    lambda: state.get("py.a"),
    lambda: state.batch([REMOVE, {"op": "increment", "key": "py.c"}])[1:],
    lambda: list(state.list("py.")),
    lambda: list(state.list("py*")),
    lambda: state.get_json("py.n"),
    lambda: state.delete("py.n"),
    lambda: state.delete("py.n"),
    lambda: state.delete("py.n", if_match="*"),
]


def shape(etag: str) -> str:
    return re.sub(r"\d+", "N", etag)


def outcome(step: Callable[[], object]) -> object:
    try:
        return step()
    except StateError as error:
        return [type(error).__name__, error.status]
    except TypeError:
        return "TypeError"


def main(_args: object) -> dict[str, object]:
    return {"outcomes": [outcome(step) for step in STEPS]}
