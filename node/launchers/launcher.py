"""Runs one Python action: the OpenWhisk action-proxy contract over the socket that is inherited as descriptor 3.

Usage: python launcher.py WHISP [ROOT MAIN]     WHISP: the program whose `unpack` extracts archives
                                                ROOT, MAIN: finish the /init during which the interpreter was restarted

Or forked by `zygote.py`, which calls `serve`.

Behaviour and texts follow apache/openwhisk-runtime-python (`launcher.py`, `compile`) behind the proxy of
apache/openwhisk-runtime-go. What is kept here before user code loads cannot be replaced by it.
"""

import json
import os
import sys
import traceback

# OpenWhisk's launcher has loaded these too. For any other module, an action's own file of that name takes precedence.
LOADED = frozenset(sys.modules)

import base64
import faulthandler
import fcntl
import socket
from importlib.util import module_from_spec, spec_from_file_location

# The action must not see this directory or its modules.
HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, HERE)
import whisp_async as coroutines
import whisp_context as contexts
import whisp_failure as failures
import whisp_idle as idle
import whisp_layout as layout
import whisp_process as process
import whisp_stream as streams

sys.path[:] = [path for path in sys.path if path != HERE]
del sys.modules["whisp_async"], sys.modules["whisp_layout"], sys.modules["whisp_process"], sys.modules["whisp_stream"]
del sys.modules["whisp_context"], sys.modules["whisp_failure"], sys.modules["whisp_idle"], sys.path_importer_cache[HERE]

NO_BINARY = "The action failed to generate or locate a binary. See logs for details."
CANNOT_START = "Cannot start action. Check logs for details."
NO_DICTIONARY = "The action did not return a dictionary or array."
EXITED = "command exited"
LONGEST_HEAD = 65536
# Asks the node for `/settle`, after which it sends the same call again.
TOO_EARLY = 425
# An ordinary, an empty and a split zip.
ZIP_MAGIC = (b"PK\x03\x04", b"PK\x05\x06", b"PK\x07\x08")

# How the node begins every call.
RUN_HEAD = b"POST /run HTTP/1.1\r\nContent-Length: "

# `json.dumps` and `json.loads` spend more time on their options than on a small value.
ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)
SCAN = json.JSONDecoder().scan_once
# The containers that are being encoded, by which a cycle is found.
MARKERS = {}
if json.encoder.c_make_encoder is None:
    encode_parts = lambda value, _: ENCODER.iterencode(value)
else:
    encode_parts = json.encoder.c_make_encoder(
        MARKERS, ENCODER.default, json.encoder.encode_basestring, None, ": ", ", ", False, False, False
    )


class Refusal(Exception):
    """An answer other than 200."""

    def __init__(self, code, error, cause=None):
        Exception.__init__(self, error)
        self.code = code
        self.members = {"error": error} if cause is None else {"__whisp_exception": cause, "error": error}


class Launcher:
    """Serves one connection, for one action, until the node closes it or the action ends the process."""

    def __init__(self, connection, unpacker, script):
        self.connection = connection
        self.unpacker = unpacker
        self.script = script
        self.buffer = b""
        self.main = None
        self.argument_count = 1
        # The action's directory, from the time that its code is read.
        self.folder = None
        # What `/run` set last in the environment; most of it stays the same, and setting costs more than comparing.
        self.context = {}
        # The process cannot be used after these answers.
        self.ending = False
        # False after `TOO_EARLY`, and for the first call: what an import has scheduled would repeat in each new container.
        self.may_defer = False
        # Set from the start of the top level until this process is a fork, or turns out to be no template.
        self.template = None
        self.stdout = sys.stdout
        self.stderr = sys.stderr

    def serve(self):
        routes = {b"/run": self.run, b"/init": self.init, b"/settle": self.settle}
        while not self.ending:
            if self.template is not None:
                self.serve_forks()
            idle.run_loop_on_sigterm()
            request = self.read_request()
            if request is None:
                return
            path, body = request
            self.respond(routes.get(path, self.not_found), body)

    def respond(self, handler, *arguments):
        try:
            answer = handler(*arguments)
            if answer is None:
                return  # It was streamed.
            code = 200
        except Refusal as refusal:
            code = refusal.code
            answer = json.dumps(refusal.members, ensure_ascii=False).encode("utf-8") + b"\n"
        head = b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (code, len(answer))
        self.connection.sendall(head + answer)

    def not_found(self, body):
        raise Refusal(404, "404 page not found")

    def read_request(self):
        """Path and body of the next request, or None at the end of the connection."""
        buffer = self.buffer
        end = buffer.find(b"\r\n\r\n")
        while end < 0:
            piece = self.connection.recv(LONGEST_HEAD)
            if not piece or len(buffer) > LONGEST_HEAD:
                return None
            buffer += piece
            end = buffer.find(b"\r\n\r\n")
        digits = buffer[len(RUN_HEAD):end]
        if digits.isdigit() and buffer.startswith(RUN_HEAD):
            path, length = b"/run", int(digits)
        else:
            path, length = parse_head(buffer[:end])
        start = end + 4
        if len(buffer) - start < length:
            # A long body is read into one piece of memory, without a copy for each packet.
            body = bytearray(length)
            filled = len(buffer) - start
            body[:filled] = buffer[start:]
            view = memoryview(body)
            while filled < length:
                read = self.connection.recv_into(view[filled:])
                if not read:
                    return None
                filled += read
            self.buffer = b""
        else:
            body = buffer[start:start + length]
            self.buffer = buffer[start + length:]
        return path, body

    # ---- /init -------------------------------------------------------------------------------------------------

    def init(self, body):
        if self.main is not None:
            text = "Cannot initialize the action more than once."
            self.log(text)
            raise Refusal(403, text)
        try:
            request = json.loads(body)
            value, prepared = request.get("value") or {}, (request.get("prepared") or {}).get("directory")
            code, main = value.get("code") or "", value.get("main") or "main"
            variables, binary = value.get("env") or {}, value.get("binary")
            del body
            if not isinstance(code, str) or not isinstance(main, str) or not isinstance(variables, dict):
                raise ValueError("code and main are strings, env is an object")
        except (ValueError, AttributeError) as error:
            raise Refusal(400, "Error unmarshaling request: %s" % error)
        if not code and not prepared:
            raise Refusal(403, "Missing main/no code to execute.")
        if binary:
            try:
                code = base64.b64decode("".join(code.split()), validate=True)
            except ValueError as error:
                raise Refusal(400, "cannot decode the request: %s" % error)
        else:
            code = code.encode("utf-8", "surrogatepass")

        root = prepared or os.getcwd()
        main = self.attempt(NO_BINARY, lambda: self.enter(root, main) if prepared else self.write(code, root, main))
        # Last, because paths in these variables may be relative to the action's directory.
        self.attempt(CANNOT_START, lambda: self.set_variables(variables, root, main))
        return self.start(root, main)

    def start(self, root, main):
        """The part of /init that follows a restart of the interpreter, if there is one."""
        memory_mb = os.environ.pop("__WHISP_FORK", "")
        if memory_mb.isdecimal():
            forks = import_own("whisp_fork", os.path.dirname(self.script))
            self.template = forks.Template(self.begin_fork, int(memory_mb) << 20)
        compiled = self.attempt(NO_BINARY, lambda: self.prepare(root))
        self.main = self.attempt(CANNOT_START, lambda: self.load(compiled, main))
        self.argument_count = contexts.argument_count(self.main)
        if self.template is not None and self.attempt(CANNOT_START, lambda: self.template.prepare(self.log)):
            self.flush()
            return b'{"ok":true,"marksExceptions":true,"canFork":true}\n'
        self.template = None
        return b'{"ok":true,"marksExceptions":true}\n'

    def attempt(self, text, step):
        """Does one step of /init; its failure goes to the logs, and `text` with its location into the answer."""
        cause = None
        try:
            return step()
        except (Refusal, layout.LayoutError) as error:
            self.log(str(error))
        except SystemExit as error:
            cause = self.log_exit(error)
            self.log("Command exited abruptly during initialization.")
        except BaseException as error:
            if self.folder is not None:
                text += "\n" + failures.summarize(error, self.folder)
            remedy = self.log_error(error)
            text += remedy
            cause = self.cause_of(error) + remedy
        self.ending = True
        self.flush()
        raise Refusal(502, text, cause)

    def write(self, code, root, main):
        """Puts the code into `root`, the working directory. Returns the name of the entry function."""
        if code[:4] in ZIP_MAGIC or code[:2] == b"\x1f\x8b":
            self.unpack(code, "zip" if code[:2] == b"PK" else "tar.gz", root)
            return self.enter(root, main)
        with open(layout.SOURCE, "wb") as file:
            file.write(code)
        return main

    def enter(self, root, main):
        """Changes to the action's directory in an unpacked archive. Returns the name of the entry function."""
        folder = layout.find_directory(root)
        os.chdir(folder)
        os.environ["PWD"] = folder
        return layout.link_source(main)

    def set_variables(self, variables, root, main):
        for name, variable in variables.items():
            os.environ[name] = variable if isinstance(variable, str) else json.dumps(variable)
        if not process.apply_variables(variables):
            process.restart([self.script, self.unpacker, root, main], self.connection.fileno())

    def prepare(self, root):
        """Sets up imports for the action in the working directory, and compiles its source."""
        folder = os.getcwd()
        source = os.path.join(folder, layout.SOURCE)
        process.set_main(source)
        layout.set_search_path(root, folder, LOADED, os.path.dirname(self.script))
        for warning in layout.stand_in_warnings(folder):
            self.log(warning)
        self.folder = folder
        with open(source, "rb") as file:
            return source, compile(file.read(), layout.original_path(source), "exec", dont_inherit=True)

    def unpack(self, archive, format, folder):
        """Extraction is the node's own code, for all runtimes; it refuses what would leave the folder."""
        import subprocess

        done = subprocess.run([self.unpacker, "unpack", format, folder], input=archive, stdout=subprocess.DEVNULL)
        if done.returncode != 0:
            raise Refusal(502, "There was an error uncompressing the action archive.")

    def load(self, compiled, main):
        source, code = compiled
        module = module_from_spec(spec_from_file_location("main__", source))
        sys.modules["main__"] = module
        exec(code, module.__dict__)
        if not hasattr(module, main):
            raise ImportError("cannot import name '%s' from 'main__' (%s)" % (main, code.co_filename))
        return getattr(module, main)

    # ---- forks -------------------------------------------------------------------------------------------------

    def serve_forks(self):
        """Returns in each fork, and in the template if the node wants it to run calls itself."""
        shared_streams = process.LogStream.forked
        message = self.template.serve(self.connection)
        self.template = None
        process.LogStream.forked = shared_streams
        if message is None:
            self.flush()
            self.respond(lambda: b'{"ok":true}\n')
        else:
            self.buffer = message

    def begin_fork(self, connection):
        """Waits for `/init`, which the node sends once it has limited this process. The function's hooks follow."""
        connection.setblocking(True)
        self.connection = connection
        connection.sendall(b"F")
        request = self.read_request()
        if request is None:
            os._exit(0)
        os.environ.update(json.loads(request[1])["value"]["env"])

    # ---- /run --------------------------------------------------------------------------------------------------

    def run(self, body):
        if self.main is None:
            raise Refusal(500, "no action defined yet")
        # The action's callbacks must not run here: if one ended the process, the node could not repeat the call.
        self.may_defer = not (self.may_defer and idle.must_settle())
        if not self.may_defer:
            raise Refusal(TOO_EARLY, "the event loop has work")
        try:
            result, chunks = self.split_body(self.call(decode(body)))
            answer = self.encode(result)
        except Refusal:
            raise
        except SystemExit as error:
            self.exited(self.log_exit(error))
        except BaseException as error:
            self.log_error(error)
            self.exited(self.cause_of(error))
        if chunks is not None:
            return self.stream(answer, chunks)
        self.flush()
        if not (result is None or isinstance(result, (dict, list, tuple))):
            raise Refusal(502, NO_DICTIONARY, "The action returned a value of the type " + failures.type_name(result))
        return answer

    def encode(self, result):
        try:
            # A failure leaves its containers there.
            MARKERS.clear()
            return "".join(encode_parts(result, 0)).encode("utf-8") + b"\n"
        except (TypeError, ValueError, RecursionError) as error:
            text = failures.explain_unserializable(result, error)
        self.log(text)
        raise Refusal(502, text)

    def settle(self, body):
        idle.settle()
        return b"{}"

    def split_body(self, result):
        """The result without its body and an iterator over that body, or the whole result and None."""
        body = result.get("body") if isinstance(result, dict) else None
        if body is None or not (isinstance(body, streams.BYTES) or hasattr(body, "__next__") or hasattr(body, "__anext__")):
            return result, None
        head = {key: value for key, value in result.items() if key != "body"}
        if isinstance(body, streams.BYTES):
            return streams.with_type(head), iter([body])
        return head, body if hasattr(body, "__next__") else coroutines.iterate(body)

    def stream(self, head, chunks):
        """Sends the result ahead of its body, then the body. If the action exits, the stream gets no end."""
        streams.begin(self.connection, head)
        outcome = {}
        try:
            streams.send(self.connection, chunks)
        except Exception as error:
            outcome = self.result_of(error)
        except BaseException as error:
            if isinstance(error, SystemExit):
                self.log_exit(error)
            else:
                self.log_error(error)
            self.ending = True
        self.flush()
        if not self.ending:
            streams.end(self.connection, json.dumps(outcome).encode())

    def call(self, request):
        payload, context = request.get("value", {}), self.context
        for key, value in request.items():
            if key != "value" and context.get(key) != value:
                context[key] = value
                process.set_variable("__OW_" + key.upper(), value)
        try:
            if self.argument_count == 1:
                result = self.main(payload)
            elif self.argument_count == 2:
                result = self.main(payload, contexts.Context(request))
            else:
                result = self.main()
            return coroutines.complete(result) if hasattr(type(result), "__await__") else result
        except Exception as error:
            return self.result_of(error)

    def result_of(self, error: Exception) -> dict:
        """Logs the exception that is being handled. The node masks this result and removes the mark."""
        remedy = self.log_error(error, end="\n")
        return {"__whisp_exception": self.cause_of(error) + remedy, "error": str(error) + remedy}

    def cause_of(self, error):
        return failures.cause_of(error, self.folder or os.getcwd())

    def exited(self, cause):
        self.ending = True
        self.flush()
        raise Refusal(400, EXITED, cause)

    # ---- logs --------------------------------------------------------------------------------------------------

    def log(self, line):
        self.flush()
        # Not through `sys.stderr`, which the action may have closed or detached.
        self.write_log(2, (line + "\n").encode("utf-8", "backslashreplace"))

    def log_exit(self, error):
        """Logs the code or the message of `sys.exit`, and returns that line."""
        cause = self.cause_of(error)
        self.log(cause)
        return cause

    def log_error(self, error, end=""):
        """Logs the exception that is being handled. Returns what to append to the error in the result."""
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        self.log("".join(traceback.format_exception(type(error), error, frames))[:-1] + end)
        remedy = layout.missing_stock_library(error) or failures.other_python(error, self.folder or os.getcwd())
        if remedy is None:
            return ""
        self.log(remedy)
        return "\n" + remedy

    def flush(self):
        """Called before each response, so that the node finds all output in the pipes and needs no sentinel."""
        are_own = sys.stdout is self.stdout and sys.stderr is self.stderr
        for stream in (self.stdout, self.stderr) if are_own else (self.stdout, self.stderr, sys.stdout, sys.stderr):
            try:
                stream.flush()
            except (ValueError, OSError, AttributeError):
                pass  # closed or replaced by the action

    def write_log(self, fd, rest):
        while rest:
            try:
                rest = rest[os.write(fd, rest):]
            except BlockingIOError:
                os.set_blocking(fd, True)
            except OSError:
                break  # closed by the action: nothing can be said there


def parse_head(head):
    """The path and the Content-Length."""
    lines = head.split(b"\r\n")
    length = 0
    for line in lines[1:]:
        name, _, value = line.partition(b":")
        if name.lower() == b"content-length":
            length = int(value)
    return lines[0].split(b" ")[1] if lines[0].count(b" ") > 1 else b"", length


def decode(body):
    try:
        text = body.decode()
        request, end = SCAN(text, 0)
        if end == len(text):
            return request
    except (StopIteration, UnicodeDecodeError):
        pass
    return json.loads(body)


def import_own(name, folder):
    """Imports one of the launcher's modules from `folder`, and hides it from the action."""
    sys.path.insert(0, folder)
    try:
        return __import__(name)
    finally:
        sys.path.remove(folder)
        sys.path_importer_cache.pop(folder, None)
        for loaded in [loaded for loaded in sys.modules if loaded.startswith(name)]:
            del sys.modules[loaded]


def serve(unpacker, folder=HERE, unfinished=()):
    """Runs one action on descriptor 3, then ends the process. `folder`: where this process can read the launchers."""
    process.open_streams()
    faulthandler.enable(2)
    # Under a number that user code does not expect, and closed in programs that it starts.
    fd = fcntl.fcntl(3, fcntl.F_DUPFD_CLOEXEC, 200)
    os.close(3)
    launcher = Launcher(socket.socket(fileno=fd), unpacker, os.path.join(folder, "launcher.py"))

    def leave():
        # Else the node would not see this process end while one that the action forked lives on.
        inherited = launcher.connection.detach()
        if inherited >= 0:
            os.close(inherited)

    os.register_at_fork(after_in_child=leave)
    code = 0
    try:
        if unfinished:
            launcher.respond(launcher.start, *unfinished)
        launcher.serve()
    except (ConnectionError, OSError):
        code = 1
    except SystemExit as error:
        # A signal handler or a callback has ended the process between calls.
        code = error.code or 0
        if not isinstance(code, int):
            launcher.log_exit(error)
            code = 1
    except BaseException as error:
        launcher.log_error(error)
        code = 1
    launcher.flush()
    # Threads of the action must not keep the process.
    os._exit(code)


if __name__ == "__main__":
    serve(sys.argv[1], unfinished=sys.argv[2:])
