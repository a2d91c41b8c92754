"""Converts between HTTP and the events and results of AWS Lambda function URLs (payload format 2.0).

`lambda-event.js` does the same for Node.js. Imported by `whisp_lambda.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import base64
import contextlib
import json
import re
import time
from decimal import Decimal
from typing import Any
from urllib.parse import parse_qs

from whisp_http import Request, Response

DEADLINE = "x-whisp-deadline"
FRAMING = ("connection", "keep-alive", "transfer-encoding")
# The node would take the last one for the signal of a fetch app.
DROPPED = (*FRAMING, "content-length", "x-whisp-wait-until")
# Bodies of other types, forms included, arrive in base64.
TEXT_TYPE = re.compile(r"\s*(text/|application/([^;]*\+)?(json|xml|javascript|yaml)\s*(;|$))", re.IGNORECASE)
HEADER_NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")
HEADER_VALUE = re.compile(r"[\t\x20-\x7e\x80-\xff]*")


def to_event(request: Request) -> dict[str, Any]:
    headers = {
        name: ("; " if name == "cookie" else ",").join(values)
        for name, values in request.headers.items()
        if name != DEADLINE and name not in FRAMING
    }
    path, _, query = request.target.partition("?")
    domain = re.sub(r":\d+$", "", headers.get("host", ""))
    now = time.time()
    # Unlike `strftime`, this ignores the app's locale.
    _, month, day, clock, year = time.asctime(time.gmtime(now)).split()
    event: dict[str, Any] = {
        "version": "2.0",
        "routeKey": "$default",
        "rawPath": path,
        "rawQueryString": query,
        "headers": headers,
        "requestContext": {
            "accountId": "anonymous",
            "apiId": domain.partition(".")[0],
            "domainName": domain,
            "domainPrefix": domain.partition(".")[0],
            "http": {
                "method": request.method,
                "path": path,
                "protocol": "HTTP/1.1",
                "sourceIp": headers.get("x-forwarded-for", "").rpartition(",")[2].strip(),
                "userAgent": headers.get("user-agent", ""),
            },
            "requestId": headers.get("x-request-id", ""),
            "routeKey": "$default",
            "stage": "$default",
            "time": f"{day:0>2}/{month}/{year}:{clock} +0000",
            "timeEpoch": int(now * 1000),
        },
        **encode_body(request.body, headers.get("content-type", "")),
    }
    if "cookie" in headers:
        event["cookies"] = [pair.strip() for pair in headers["cookie"].split(";") if pair.strip()]
    if query:
        parameters = parse_qs(query, keep_blank_values=True)
        event["queryStringParameters"] = {name: ",".join(values) for name, values in parameters.items()}
    return event


def encode_body(body: bytes, content_type: str) -> dict[str, object]:
    if not body:
        return {"isBase64Encoded": False}
    if TEXT_TYPE.match(content_type):
        with contextlib.suppress(UnicodeDecodeError):
            return {"body": body.decode(), "isBase64Encoded": False}
    return {"body": base64.b64encode(body).decode(), "isBase64Encoded": True}


def to_response(result: object) -> Response:
    """Raises `TypeError` or `ValueError` if `result` is no valid response."""
    headers = {"content-type": ["application/json"]}
    if not isinstance(result, dict) or "statusCode" not in result:
        return Response(200, to_lines(headers), to_text(result, quote=True).encode())
    status = to_text(result["statusCode"])
    if not re.fullmatch("[2-5][0-9][0-9]", status):
        raise ValueError("`statusCode` must be a whole number from 200 to 599.")
    given, cookies = result.get("headers") or {}, result.get("cookies") or []
    if not isinstance(given, dict) or not isinstance(cookies, (list, tuple)):
        raise TypeError("`headers` must be a dictionary, and `cookies` a list.")
    for name, value in given.items():
        if value is not None and name.lower() not in DROPPED:
            headers[name.lower()] = [to_text(one) for one in (value if isinstance(value, (list, tuple)) else [value])]
    headers.setdefault("set-cookie", []).extend(map(to_text, cookies))
    body = "" if result.get("body") is None else to_text(result["body"])
    if result.get("isBase64Encoded") is not True:
        return Response(int(status), to_lines(headers), body.encode())
    if re.search(r"[^A-Za-z0-9+/=\s]", body):
        raise ValueError("`isBase64Encoded` is true, but `body` is not base64.")
    # Surplus padding is ignored.
    return Response(int(status), to_lines(headers), base64.b64decode(body + "=="))


def to_lines(headers: dict[str, list[str]]) -> list[tuple[str, str]]:
    lines = [(name, value) for name, values in headers.items() for value in values]
    for name, value in lines:
        if not HEADER_NAME.fullmatch(name) or not HEADER_VALUE.fullmatch(value):
            raise ValueError(f"The header {name!r} has an invalid character in its name or value.")
    return lines


def to_text(value: object, quote: bool = False) -> str:
    """A string as it is unless `quote` is set, and any other value as JSON."""
    if isinstance(value, bytes):
        value = value.decode()
    return value if isinstance(value, str) and not quote else json.dumps(value, default=to_json, allow_nan=False)


def to_json(value: object) -> object:
    """AWS also serializes bytes, and the numbers that DynamoDB's client returns."""
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, Decimal):
        return int(value) if value == value.to_integral_value() else float(value)
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
