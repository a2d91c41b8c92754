//! Runs one action that is an executable: `whisp launch-exec loop|skeleton`, the container's process for compiled code.
//! The OpenWhisk action-proxy contract comes in on descriptor 3; the action gets the protocol it was built for.
//!
//! - `loop` is the ActionLoop protocol: one process for all activations, a line on its stdin per activation, a line on
//!   its descriptor 3 as the answer.
//! - `skeleton` is that of `openwhisk/dockerskeleton`: a process per activation, arguments in `argv[1]` and on stdin,
//!   the last line of stdout as the answer.
//!
//! Blocking and single-threaded: a container runs one activation at a time.
//!
//! Source: apache/openwhisk-runtime-go `initHandler.go`, `runHandler.go`, `executor.go`; apache/openwhisk-runtime-docker
//! `actionproxy.py`.

mod action_loop;
mod executable;
mod first_request;
mod last_line;
mod poll;
mod server;
mod signals;
mod skeleton;

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    error_cause,
    messages::{CANNOT_START, COMMAND_EXITED},
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};

use self::{
    action_loop::{ActionLoop, StartFailure, reported_failure},
    executable::{Code, EXECUTABLE},
    server::Server,
    skeleton::Skeleton,
};

/// Marks the end of an activation's logs.
pub const SENTINEL: &str = "XXX_THE_END_OF_A_WHISK_ACTIVATION_XXX";

const NO_BINARY: &str = "The action failed to generate or locate a binary. See logs for details.";
const NO_CODE: &str = "Missing main/no code to execute.";
const TWICE: &str = "Cannot initialize the action more than once.";
const NO_DICTIONARY: &str = "The action did not return a dictionary or array.";

/// Tells the node that the action has not got the request, which may therefore go to another container.
const NOT_TAKEN: u16 = 503;

/// What `openwhisk/dockerskeleton` runs when it gets no code.
const STUB: &str = "#!/bin/sh
echo 'This is a stub action that should be replaced with user code (e.g., script or compatible binary).'
echo '{ \"error\": \"This is a stub action. Replace it with custom logic.\" }'
";

/// An answer: status and body.
type Answer = (u16, Vec<u8>);

/// `whisp launch-exec loop|skeleton`. Ends when the node closes the connection, or with a process that exits between calls.
pub fn main(arguments: &[String]) -> ExitCode {
    let protocol = match arguments {
        [mode] if mode == "loop" => Protocol::Loop(None),
        [mode] if mode == "skeleton" => Protocol::Skeleton(Skeleton::default()),
        _ => {
            eprintln!("usage: whisp launch-exec loop|skeleton, with a connection as descriptor 3");
            return ExitCode::from(2);
        }
    };
    let mut launcher = Launcher { protocol, initialized: false };
    match Server::inherited().and_then(|server| launcher.serve(server)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("the connection to the node failed: {error}");
            ExitCode::FAILURE
        }
    }
}

struct Launcher {
    protocol: Protocol,
    initialized: bool,
}

enum Protocol {
    /// The process, once it is started.
    Loop(Option<ActionLoop>),
    Skeleton(Skeleton),
}

#[derive(Deserialize)]
struct InitBody {
    #[serde(default)]
    value: InitValue,
    prepared: Option<Prepared>,
}

/// Sent instead of code when the node has unpacked the archive.
#[derive(Deserialize)]
struct Prepared {
    directory: PathBuf,
}

#[derive(Deserialize, Default)]
struct InitValue {
    #[serde(default)]
    code: String,
    #[serde(default)]
    binary: bool,
    #[serde(default)]
    env: BTreeMap<String, Value>,
}

impl Launcher {
    fn serve(&mut self, mut server: Server) -> io::Result<ExitCode> {
        loop {
            if let Protocol::Loop(Some(action)) = &mut self.protocol
                && !server.wait_for_request(action.exit())?
            {
                return Ok(action.exit_code().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)));
            }
            let Some(request) = server.next()? else { return Ok(ExitCode::SUCCESS) };
            let (status, body) = self.handle(&request.path, &request.body);
            server.answer(status, &body)?;
        }
    }

    fn handle(&mut self, path: &str, body: &[u8]) -> Answer {
        match path {
            "/init" => self.init(body).unwrap_or_else(|refusal| refusal),
            "/run" => self.run(body),
            "/settle" => self.settle(),
            _ => error(404, "404 page not found"),
        }
    }

    fn init(&mut self, body: &[u8]) -> Result<Answer, Answer> {
        if self.initialized {
            eprintln!("{TWICE}");
            return Err(error(403, TWICE));
        }
        let InitBody { value, prepared } = serde_json::from_slice(body)
            .map_err(|cause| error(400, &format!("Error unmarshaling request: {cause}")))?;
        let code = match (prepared, &self.protocol) {
            (Some(prepared), _) => Code::Prepared(prepared.directory),
            (None, Protocol::Loop(_)) if value.code.is_empty() => return Err(error(403, NO_CODE)),
            (None, Protocol::Skeleton(_)) if value.code.is_empty() => Code::Inline(STUB.into()),
            (None, _) if value.binary => Code::Inline(
                STANDARD
                    .decode(value.code)
                    .map_err(|cause| error(400, &format!("cannot decode the request: {cause}")))?,
            ),
            (None, _) => Code::Inline(value.code.into_bytes()),
        };
        let directory = executable::install(code).map_err(|reason| failed_init(&reason, NO_BINARY))?;
        let variables = value.env.into_iter().map(|(name, value)| (name, as_variable(value)));
        let marks_exceptions = match &mut self.protocol {
            Protocol::Loop(action) => {
                let image = executable::execution_environment().map(|name| ("__OW_EXECUTION_ENV".to_owned(), name));
                let started = ActionLoop::start(EXECUTABLE, image.into_iter().chain(variables));
                action.insert(started.map_err(failed_start)?).marks_exceptions
            }
            Protocol::Skeleton(skeleton) => {
                let directory = ("PWD".to_owned(), directory.to_string_lossy().into_owned());
                skeleton.set_variables(std::iter::once(directory).chain(variables));
                // No launcher stands between the program and its result.
                true
            }
        };
        self.initialized = true;
        let answer = serde_json::json!({ "ok": true, "marksExceptions": marks_exceptions });
        Ok((200, format!("{answer}\n").into_bytes()))
    }

    fn settle(&mut self) -> Answer {
        let Protocol::Loop(Some(action)) = &mut self.protocol else { return (200, b"{}".into()) };
        if action.settle() { (200, b"{}".into()) } else { error(NOT_TAKEN, COMMAND_EXITED) }
    }

    fn run(&mut self, body: &[u8]) -> Answer {
        let answer = match &mut self.protocol {
            Protocol::Loop(None) => return error(500, "no action defined yet"),
            Protocol::Loop(Some(action)) if action.has_exited() => return error(NOT_TAKEN, COMMAND_EXITED),
            Protocol::Loop(Some(action)) => match action.interact(body) {
                Ok(line) => checked_line(line),
                Err(reason) => {
                    eprintln!("{reason}");
                    let cause = log_exit(action.exit_code());
                    (400, error_body(COMMAND_EXITED, cause.as_deref()))
                }
            },
            Protocol::Skeleton(_) if !self.initialized => return error(502, NO_BINARY),
            Protocol::Skeleton(skeleton) => skeleton.run(body),
        };
        end_logs();
        answer
    }
}

/// Strings as they are, everything else as JSON.
fn as_variable(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Accepts a JSON object, array or `null`. The node rejects `null` later with its own message.
fn checked_line(line: Vec<u8>) -> Answer {
    if let Some(body) = reported_failure(&line) {
        return (502, body);
    }
    let valid = serde_json::from_slice::<&RawValue>(&line);
    match valid.as_ref().map(|raw| raw.get().as_bytes()[0]) {
        Ok(b'{' | b'[' | b'n') => (200, line),
        Ok(_) => error(502, NO_DICTIONARY),
        Err(invalid) => (502, error_body(NO_DICTIONARY, Some(&format!("The result is not JSON: {invalid}")))),
    }
}

fn failed_start(failure: StartFailure) -> Answer {
    match failure {
        StartFailure::Unexplained(reason) => failed_init(&reason, CANNOT_START),
        StartFailure::Exited(reason, code) => {
            eprintln!("{reason}");
            let cause = log_exit(code);
            end_logs();
            (502, error_body(CANNOT_START, cause.as_deref()))
        }
        StartFailure::Reported(body) => {
            end_logs();
            (502, body)
        }
    }
}

/// `reason` goes to the logs, `text` into the answer.
fn failed_init(reason: &str, text: &str) -> Answer {
    eprintln!("{reason}");
    end_logs();
    error(502, text)
}

fn error(status: u16, text: &str) -> Answer {
    (status, error_body(text, None))
}

fn error_body(text: &str, cause: Option<&str>) -> Vec<u8> {
    let mark = cause.map_or_else(String::new, |cause| format!("\"{}\":{},", error_cause::MARK, Value::from(cause)));
    format!("{{{mark}\"error\":{}}}\n", Value::from(text)).into_bytes()
}

/// Logs how the action's process has ended, if it has, and returns that.
fn log_exit(exit_code: Option<i32>) -> Option<String> {
    exit_code.map(error_cause::of_exit).inspect(|cause| eprintln!("{cause}."))
}

/// Writes the log sentinels. Called before responding, so the logs are complete when the node reads the response.
fn end_logs() {
    // Ignore errors: the streams may be closed.
    let _ = writeln!(io::stdout().lock(), "{SENTINEL}").and_then(|()| io::stdout().flush());
    let _ = writeln!(io::stderr().lock(), "{SENTINEL}");
}
