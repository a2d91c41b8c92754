//! A process per activation: arguments in, the last line of its output is the answer, unless it fails.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, value::RawValue};
use whisp_base::clock;

use super::{Answer, EXECUTABLE, NO_DICTIONARY, action_loop::exit_code, error, error_body, last_line, log_exit};

/// Longest command-line argument that Linux accepts, in bytes (`MAX_ARG_STRLEN` less the terminator).
const MAX_ARGUMENT: usize = 131_071;

const FAILED: &str = "The action did not exit successfully.";

/// How long before the activation's deadline a withheld line is logged.
const DEADLINE_MARGIN: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Skeleton {
    variables: Vec<(String, String)>,
}

impl Skeleton {
    /// Sets the environment variables from `/init`.
    pub fn set_variables(&mut self, variables: impl Iterator<Item = (String, String)>) {
        self.variables = variables.collect();
    }

    pub fn run(&mut self, body: &[u8]) -> Answer {
        let Ok(request) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(body) else {
            return error(404, "The action did not receive a dictionary or array as an argument.");
        };
        let argument = request.get("value").map_or("{}", |value| value.get());
        if !argument.starts_with(['{', '[']) {
            return error(404, "The action did not receive a dictionary or array as an argument.");
        }
        let context = request.iter().filter(|(key, _)| key.as_str() != "value").map(|(key, value)| {
            let text =
                serde_json::from_str::<Value>(value.get()).map_or_else(|_| value.get().to_owned(), super::as_variable);
            (format!("__OW_{}", key.to_uppercase()), text)
        });
        let flush_at = request.get("deadline").and_then(|deadline| shortly_before(deadline));
        match self.execute(argument, context, flush_at) {
            Ok((Some(result), status)) if status.success() || reports_error(&result) => (200, result),
            // The line may be a log entry, or a result that the program did not get to honor.
            Ok((Some(line), status)) => {
                println!("{}", String::from_utf8_lossy(&line).trim_end());
                (502, error_body(FAILED, log_exit(exit_code(status)).as_deref()))
            }
            Ok((None, status)) => {
                let cause = log_exit(exit_code(status).filter(|code| *code != 0));
                (502, error_body(NO_DICTIONARY, cause.as_deref()))
            }
            Err(reason) => {
                println!("{reason}");
                error(502, NO_DICTIONARY)
            }
        }
    }

    /// Runs the executable and returns its result, if the last line of its stdout is one. Logs all other output.
    fn execute(
        &self,
        argument: &str,
        context: impl Iterator<Item = (String, String)>,
        flush_at: Option<Instant>,
    ) -> io::Result<(Option<Vec<u8>>, ExitStatus)> {
        let mut command = Command::new(format!("./{EXECUTABLE}"));
        if argument.len() <= MAX_ARGUMENT {
            command.arg(argument);
        }
        command.envs(self.variables.iter().cloned()).envs(context).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let input = child.stdin.take().ok_or_else(|| io::Error::other("no stdin"))?;
        let output = child.stdout.take().ok_or_else(|| io::Error::other("no stdout"))?;
        let result = std::thread::scope(|scope| {
            scope.spawn(move || {
                let mut input = input;
                // Executables that take their argument from the command line do not read it.
                let _ = input.write_all(argument.as_bytes());
            });
            last_line::read_result(output, &mut io::stdout().lock(), flush_at)
        });
        let status = child.wait()?;
        Ok((result?, status))
    }
}

/// Whether `result` is a failure by itself.
fn reports_error(result: &[u8]) -> bool {
    serde_json::from_slice::<BTreeMap<String, &RawValue>>(result).is_ok_and(|members| members.contains_key("error"))
}

/// The instant [`DEADLINE_MARGIN`] before `deadline`, a string of milliseconds since the epoch, unless that has passed.
fn shortly_before(deadline: &RawValue) -> Option<Instant> {
    let deadline_ms: u64 = deadline.get().trim_matches('"').parse().ok()?;
    let remaining = Duration::from_millis(deadline_ms.checked_sub(clock::unix_ms())?);
    Instant::now().checked_add(remaining.checked_sub(DEADLINE_MARGIN)?)
}
