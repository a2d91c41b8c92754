//! Terminal output. Nothing here panics on a closed pipe.
//!
//! Text from users or hosts must pass through [`clean`], [`clean_lines`], [`bold`] or the JSON functions, so that it
//! cannot carry escape sequences. A program's output passes through `log_text`, which can keep its colours.

mod colour;
mod json;

use std::{
    borrow::Cow,
    fmt::Display,
    io::{self, IsTerminal, Write},
};

use serde::Serialize;

pub use self::colour::{log_text, wants_colour};
pub(crate) use self::json::escape_controls;
pub use self::json::{Layout, pretty, pretty_with};
use crate::{Error, contexts::hints};

/// `1 input`, `2 inputs`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}

/// Prints `text` and a newline on stdout, as it is.
///
/// # Errors
/// [`Error::OutputClosed`] if the reader has gone.
pub fn line(text: &str) -> Result<(), Error> {
    writeln!(io::stdout().lock(), "{text}").map_err(unwritten)
}

/// Prints `bytes` on stdout, as they are.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Error> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(unwritten)
}

fn unwritten(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Error::OutputClosed,
        _ => Error::Failed(format!("Unable to write the output: {error}")),
    }
}

/// Prints `ok: MESSAGE` on stdout.
pub fn ok(message: impl Display) -> Result<(), Error> {
    if let Some(context) = hints::implicit_context() {
        stderr_line(&format!("using the context {context}"));
    }
    let message = hints::with_context(&message.to_string());
    line(&format!("{} {message}", styled("32", "ok:", io::stdout().is_terminal())))
}

/// Prints `value` as indented JSON on stdout, with sorted keys.
pub fn json(value: &impl Serialize) -> Result<(), Error> {
    let text = serde_json::to_string(value).map_err(|error| Error::Failed(error.to_string()))?;
    line(&pretty(&text))
}

/// Prints `text` and a newline on stderr, as it is.
pub fn stderr_line(text: &str) {
    // There is nowhere left to report a failure.
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Prints `warning: MESSAGE` on stderr, cleaned.
pub fn warning(message: impl Display) {
    stderr_line(&format!("{} {}", styled("33", "warning:", io::stderr().is_terminal()), advice(message)));
}

/// Prints `error: MESSAGE` on stderr, cleaned.
pub fn error(message: impl Display) {
    let context = hints::implicit_context().map(|context| format!("in the context {context}: ")).unwrap_or_default();
    let message = format!("{context}{message}");
    stderr_line(&format!("{} {}", styled("31", "error:", io::stderr().is_terminal()), advice(message)));
}

/// `message`, cleaned, with the selected context in the commands that it suggests.
pub fn advice(message: impl Display) -> String {
    clean(&hints::with_context(&message.to_string())).into_owned()
}

/// Cleans `text`, and makes it bold if stdout is a terminal.
pub fn bold(text: &str) -> String {
    styled("1", &clean(text), io::stdout().is_terminal())
}

fn styled(style: &str, text: &str, is_terminal: bool) -> String {
    if wants_colour(is_terminal) { format!("\x1b[{style}m{text}\x1b[0m") } else { text.to_owned() }
}

/// [`log_text`] for stdout.
pub fn stdout_log_text(text: &str) -> String {
    log_text(text, wants_colour(io::stdout().is_terminal()))
}

/// [`log_text`] for stderr.
pub fn stderr_log_text(text: &str) -> String {
    log_text(text, wants_colour(io::stderr().is_terminal()))
}

/// Replaces control characters with their escapes, such as `\n` and `\u{1b}`.
pub fn clean(text: &str) -> Cow<'_, str> {
    escape(text, char::is_control)
}

/// Like [`clean`], but keeps newlines and tabs.
pub fn clean_lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| c.is_control() && c != '\n' && c != '\t')
}

fn escape(text: &str, is_unsafe: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::new();
    for c in text.chars() {
        if is_unsafe(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    escaped.into()
}

impl Error {
    /// Prints `error: MESSAGE` on stderr, unless there is nothing left to say.
    pub fn report(&self) {
        if !matches!(self.root(), Self::Reported(_) | Self::OutputClosed) {
            error(self);
        }
    }
}

/// How much of a build's output a client prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuildOutput {
    /// One line, and what the steps have printed if the build fails.
    Summary,
    /// All but the node's own commands.
    Steps,
    All,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(clean("é\x1b[2J\u{9b}\r\n"), "é\\u{1b}[2J\\u{9b}\\r\\n");
        assert_eq!(clean_lines("a\tb\n\x07"), "a\tb\n\\u{7}");
    }
}
