//! Why an activation has failed, in one line for people: `KeyError: 'card' (billing.py, line 2)`.
//!
//! A result keeps the error that OpenWhisk's clients match on, so the cause travels beside it, in an annotation. Its
//! *headline*, the text before the first colon and space, names an exception's type or an exit, and holds none of the user's data.

use crate::{Activation, RawJson, json::Members};

/// The annotation of a record.
pub const ANNOTATION: &str = "errorCause";
/// A longer cause is shortened.
pub const MAX_BYTES: usize = 1000;
/// The first member of a runtime's response to an exception. Its value is the cause, or `true`.
pub const MARK: &str = "__whisp_exception";

/// Shells, Docker and the sandbox report a signal as this exit code plus its number.
const SIGNAL_BASE: i32 = 128;
/// By number, beginning with 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
     TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

pub fn of(record: &Activation) -> Option<String> {
    record.annotations.get(ANNOTATION)?.read().ok()
}

pub fn headline(cause: &str) -> &str {
    cause.split_once(": ").map_or(cause, |(headline, _)| headline)
}

/// The cause for a process that has ended with `exit_code`.
pub fn of_exit(exit_code: i32) -> String {
    let position = usize::try_from(exit_code.saturating_sub(SIGNAL_BASE + 1)).ok();
    match position.and_then(|position| SIGNALS.split(' ').nth(position)) {
        Some(signal) => format!("The process was killed by SIG{signal} (exit code {exit_code})"),
        None => format!("The process exited with code {exit_code}"),
    }
}

/// Whether `cause` is only an exit code with which runtimes end after they have printed an uncaught error.
pub fn is_exit_after_error(cause: &str) -> bool {
    // Go uses the second, and PHP the third.
    [1, 2, 255].into_iter().any(|exit_code| cause == of_exit(exit_code))
}

/// The number of the Linux signal `name`, such as `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
pub fn signal_number(name: &str) -> Option<i32> {
    const RTMIN: i32 = 34;
    const RTMAX: i32 = 64;
    let name = name.to_ascii_uppercase();
    let name = match name.strip_prefix("SIG").unwrap_or(&name) {
        "IOT" => "ABRT",
        "CLD" => "CHLD",
        "POLL" => "IO",
        name => name,
    };
    let offset = |text: &str| if text.is_empty() { Some(0) } else { text.parse::<i8>().ok().map(i32::from) };
    let number = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => RTMIN + offset(rest)?,
        (_, Some(rest)) => RTMAX + offset(rest)?,
        _ => name.parse().ok().or_else(|| Some((1..).zip(SIGNALS.split(' ')).find(|(_, it)| *it == name)?.0))?,
    };
    (1..=RTMAX).contains(&number).then_some(number)
}

/// The failure `result` with `cause` as its first member. A map stores its failures in this form.
pub fn attach(result: &RawJson, cause: &str) -> RawJson {
    match result.as_str().strip_prefix(r#"{"error":"#) {
        Some(rest) => RawJson::checked(&format!(r#"{{"{MARK}":{},"error":{rest}"#, RawJson::string(cause).as_str())),
        None => result.clone(),
    }
}

/// Undoes [`attach`].
pub fn detach(result: RawJson) -> (RawJson, Option<String>) {
    let parts = || {
        let members = Members::parse(result.as_str()).ok()?;
        let cause = RawJson::from(members.get(MARK)?).read().ok()?;
        Some((RawJson::object([("error", &RawJson::from(members.get("error")?))]), Some(cause)))
    };
    let has_mark = result.as_str().strip_prefix("{\"").is_some_and(|rest| rest.starts_with(MARK));
    has_mark.then(parts).flatten().unwrap_or((result, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_code_names_its_signal() {
        assert_eq!(of_exit(139), "The process was killed by SIGSEGV (exit code 139)");
        assert_eq!(of_exit(159), "The process was killed by SIGSYS (exit code 159)");
        for code in [0, 37, 128, 255, i32::MIN] {
            assert_eq!(of_exit(code), format!("The process exited with code {code}"));
        }
    }

    #[test]
    fn signals_are_read_as_docker_reads_them() {
        for (name, number) in
            [("SIGQUIT", 3), ("winch", 28), ("9", 9), ("SIGIOT", 6), ("SIGRTMIN+3", 37), ("RTMAX-1", 63)]
        {
            assert_eq!(signal_number(name), Some(number), "{name}");
        }
        for name in ["", "0", "65", "SIGNOPE", "RTMAX+1", "-1"] {
            assert_eq!(signal_number(name), None, "{name}");
        }
    }

    #[test]
    fn an_attached_cause_leaves_the_result_as_it_was() {
        let result = RawJson::checked(r#"{"error":{"a": [1]}}"#);
        let cause = "KeyError: '\"' (a.py, line 2)";
        assert_eq!(detach(attach(&result, cause)), (result.clone(), Some(cause.to_owned())));
        assert_eq!(detach(result.clone()), (result, None));
        assert_eq!((headline(cause), headline("Net::ReadTimeout: 5 s")), ("KeyError", "Net::ReadTimeout"));
    }
}
