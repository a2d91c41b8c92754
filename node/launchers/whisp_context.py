"""The signatures of DigitalOcean Functions: `main()` and `main(event, context)`.

Must run on Python 3.8.
"""

import os
import time
from types import FunctionType, MethodType

# `inspect.CO_VARARGS`. That module is slow to import, and an action's files may hide those that it needs.
HAS_VARARGS = 0x04


class Context:
    """Describes the current activation."""

    def __init__(self, request: "dict[str, str]") -> None:
        self.activation_id = request.get("activation_id", "")
        self.api_host = os.environ.get("__OW_API_HOST", "")
        self.api_key = request.get("api_key", "")
        self.deadline = int(request.get("deadline", 0))
        self.function_name = request.get("action_name", "")
        self.function_version = request.get("action_version", "")
        self.namespace = request.get("namespace", "")
        self.request_id = request.get("transaction_id", "")

    def get_remaining_time_in_millis(self) -> int:
        return max(0, self.deadline - int(time.time() * 1000))


def argument_count(main: object) -> int:
    """How many of (event, context) `main` gets. Whatever can be called with the event alone gets only that."""
    function, bound = (main.__func__, 1) if isinstance(main, MethodType) else (main, 0)
    if not isinstance(function, FunctionType):
        return 1
    declared = function.__code__.co_argcount - bound
    if declared == 0 and not function.__code__.co_flags & HAS_VARARGS:
        return 0
    required = declared - len(function.__defaults__ or ())
    return 2 if required == 2 else 1
