"""A Lambda handler like that of `lambda.cjs`, which relies on the main thread and a current event loop."""

import asyncio
import json
import signal
import time


def handler(event, context):
    signal.signal(signal.SIGALRM, signal.SIG_IGN)
    asyncio.get_event_loop().run_until_complete(asyncio.sleep(0))
    # This leaves no current loop behind.
    asyncio.run(asyncio.sleep(0))
    if event["rawPath"] == "/throw":
        raise RuntimeError("secret")
    if event["rawPath"] == "/hang":
        time.sleep(3600)
    if event["rawPath"] == "/return":
        return json.loads(event["body"])
    return {
        "event": event,
        "name": context.function_name,
        "memory": context.memory_limit_in_mb,
        "id": context.aws_request_id,
        "remaining": context.get_remaining_time_in_millis(),
    }
