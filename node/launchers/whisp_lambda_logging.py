"""Gives the root logger the handler that code for AWS Lambda expects.

Must run on Python 3.8.
"""

from __future__ import annotations

import functools
import json
import logging
import os
import sys
import time
import traceback
from typing import Any

import whisp_app as app

LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "WARNING", "ERROR", "FATAL", "CRITICAL")
# Any other attribute of a record came from the `extra` argument.
STANDARD_ATTRIBUTES = {*vars(logging.makeLogRecord({})), "message", "asctime", "aws_request_id"}


class RequestFilter(logging.Filter):
    """Adds the current request's ID to records, also for formats that the app sets."""

    request_id = ""

    def filter(self, record: logging.LogRecord) -> bool:
        record.aws_request_id = self.request_id
        return True


class TextFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        request_id = getattr(record, "aws_request_id", "")
        return "\t".join((f"[{record.levelname}]", timestamp(record), request_id, super().format(record)))


class JsonFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, object] = {
            "timestamp": timestamp(record),
            "level": record.levelname,
            "message": record.getMessage(),
            "logger": record.name,
            "requestId": getattr(record, "aws_request_id", ""),
        }
        _, error, stack = record.exc_info or (None, None, None)
        if error is not None:
            line.update(errorType=type(error).__name__, errorMessage=str(error), stackTrace=traceback.format_tb(stack))
            line["location"] = ":".join((record.pathname, record.funcName, str(record.lineno)))
        for name, value in vars(record).items():
            if name not in STANDARD_ATTRIBUTES:
                line.setdefault(name, value)
        return json.dumps(line, ensure_ascii=False, default=str)


def timestamp(record: logging.LogRecord) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created)) + f".{int(record.msecs):03}Z"


def setting(name: str, choices: tuple[str, ...]) -> str:
    value = os.environ.get(name, "").upper()
    if value and value not in choices:
        raise app.EntryError(f"{name} must be one of {', '.join(choices)}.")
    return value


def install() -> RequestFilter:
    """Call it before the app is imported."""
    is_json = setting("AWS_LAMBDA_LOG_FORMAT", ("TEXT", "JSON")) == "JSON"
    handler, requests = logging.StreamHandler(sys.stdout), RequestFilter()
    handler.setFormatter(JsonFormatter() if is_json else TextFormatter())
    handler.addFilter(requests)
    logging.root.addHandler(handler)
    level = setting("AWS_LAMBDA_LOG_LEVEL", LEVELS)
    if level:
        logging.root.setLevel("DEBUG" if level == "TRACE" else level)
    keep_basic_config(handler, requests)
    return requests


def keep_basic_config(handler: logging.Handler, requests: RequestFilter) -> None:
    """`logging.basicConfig` does nothing once the root logger has a handler, which would lose the app's lines."""
    original = logging.basicConfig

    @functools.wraps(original)
    def basic_config(**options: Any) -> None:
        if logging.root.handlers == [handler] and options.keys() <= {"level"}:
            if options.get("level") is not None:
                logging.root.setLevel(options["level"])
            return
        logging.root.removeHandler(handler)
        original(**options)
        for installed in logging.root.handlers:
            installed.addFilter(requests)

    logging.basicConfig = basic_config
