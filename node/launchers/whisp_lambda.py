"""Runs a Python app of the form `lambda`: a handler for AWS Lambda function URLs.

Usage: python whisp_lambda.py FILE.FUNCTION

As on AWS, the handler runs on the main thread, one request at a time, and a timeout ends the process.

Must run on Python 3.8.
"""

from __future__ import annotations

import os
import queue
import signal
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from types import SimpleNamespace

import whisp_app as app
import whisp_async as coroutines
import whisp_http as http
import whisp_lambda_event as events
import whisp_lambda_logging as logs

# The process gives up this long before the node does, so that the node sends no further request to a stuck handler.
DEADLINE_MARGIN_SECONDS = 0.05
# The node's probe of a new version has no deadline.
PROBE_TIMEOUT_SECONDS = 60

SENTRY_WARNING = (
    b"warning: Sentry's AwsLambdaIntegration needs AWS's own runtime, and reports nothing here; "
    b"decorate the handler with sentry_sdk.integrations.serverless.serverless_function instead.\n"
)


class Context:
    """The second argument of a handler."""

    def __init__(self, request_id: str, deadline: float) -> None:
        self.aws_request_id = request_id
        self.function_name = os.environ["AWS_LAMBDA_FUNCTION_NAME"]
        self.function_version = os.environ["AWS_LAMBDA_FUNCTION_VERSION"]
        self.invoked_function_arn = f"arn:aws:lambda:whisp:000000000000:function:{self.function_name}"
        self.memory_limit_in_mb = os.environ["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"]
        self.log_group_name = os.environ["AWS_LAMBDA_LOG_GROUP_NAME"]
        self.log_stream_name = os.environ["AWS_LAMBDA_LOG_STREAM_NAME"]
        self.identity = SimpleNamespace(cognito_identity_id=None, cognito_identity_pool_id=None)
        self.tenant_id = None
        self.client_context = None
        self._deadline = deadline

    def get_remaining_time_in_millis(self) -> int:
        return max(0, int((self._deadline - time.time()) * 1000))

    def log(self, msg: object) -> None:
        text = str(msg)
        sys.stdout.write(text if text.endswith("\n") else f"{text}\n")

    def __repr__(self) -> str:
        fields = (f"{name}={value}" for name, value in vars(self).items() if not name.startswith("_"))
        return f"LambdaContext([{','.join(fields)}])"


class Call:
    """A request on its way to the main thread."""

    def __init__(self, request: http.Request) -> None:
        self.request = request
        given = request.headers.get(events.DEADLINE)
        self.deadline = int(given[0]) / 1000 - DEADLINE_MARGIN_SECONDS if given else time.time() + PROBE_TIMEOUT_SECONDS
        self.response: Future[http.Response] = Future()


class Runner:
    def __init__(self, handler: Callable[[object, Context], object], log_filter: logs.RequestFilter) -> None:
        self.handler = handler
        self.log_filter = log_filter
        # `None` makes the main thread check whether it may stop. Only this kind of queue is safe in a signal handler.
        self.calls: queue.SimpleQueue[Call | None] = queue.SimpleQueue()
        self.unanswered: set[Call] = set()
        self.is_stopping = False

    def handle(self, request: http.Request) -> None:
        """Runs on the request's thread."""
        call = Call(request)
        self.unanswered.add(call)
        self.calls.put(call)
        if wait([call.response], call.deadline - time.time()).done:
            request.respond(call.response.result())
        elif call.response.cancel():
            request.respond(http.refusal(504))
        else:
            os.write(2, b"The handler exceeded the timeout, so its container is replaced.\n")
            request.respond(http.refusal(504), is_last=True)
            os._exit(1)
        self.unanswered.remove(call)
        if self.is_stopping:
            self.calls.put(None)

    def stop(self, *_: object) -> None:
        self.is_stopping = True
        self.calls.put(None)

    def run(self) -> None:
        while self.unanswered or not self.is_stopping:
            call = self.calls.get()
            if call is not None and call.response.set_running_or_notify_cancel():
                call.response.set_result(self.invoke(call))

    def invoke(self, call: Call) -> http.Response:
        try:
            event = events.to_event(call.request)
            # Adapters such as Mangum expect a current event loop.
            if "asyncio" in sys.modules:
                coroutines.current_loop()
            context = Context(event["requestContext"]["requestId"], call.deadline)
            self.log_filter.request_id = context.aws_request_id
            result = self.handler(event, context)
            return events.to_response(coroutines.complete(result) if isinstance(result, Awaitable) else result)
        except Exception:  # noqa: BLE001
            app.report(call.request.method, call.request.target.partition("?")[0])
            request_id: str = call.request.headers.get("x-request-id", [""])[-1]
            return http.refusal(502)._replace(body=app.bad_gateway(request_id))


def main(entry: str) -> None:
    app.enter()
    module, _, function = entry.replace("/", ".").rpartition(".")
    if not module or not function:
        raise app.EntryError(f"the entry '{entry}' must be FILE.FUNCTION, such as lambda_function.lambda_handler.")
    log_filter = logs.install()
    handler = app.load(module, function)
    if not app.accepts(handler, 2):
        raise app.EntryError(f"'{entry}' cannot be called with (event, context).")
    if "sentry_sdk.integrations.aws_lambda" in sys.modules:
        os.write(2, SENTRY_WARNING)
    runner = Runner(handler, log_filter)
    signal.signal(signal.SIGTERM, runner.stop)
    listener = socket.create_server((app.HOST, app.PORT), backlog=socket.SOMAXCONN)
    listener.settimeout(None)
    threading.Thread(target=http.serve, args=(listener, runner.handle), daemon=True).start()
    runner.run()


if __name__ == "__main__":
    main(sys.argv.pop())
