//! Asks for consent to what cannot be undone.

use std::io::{self, BufRead, IsTerminal, Read};

use crate::{Error, platform};

/// Maximum length of the answer, in bytes.
const MAX_ANSWER: u64 = 64;

/// Asks a person at a terminal. A script, and a user of `wsk`, is not asked.
///
/// # Errors
/// Unless the answer is yes.
pub fn on_terminal(question: &str) -> Result<(), Error> {
    if !is_possible() {
        return Ok(());
    }
    match ask(question) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Failed("Nothing was changed".to_owned())),
        Err(error) => Err(Error::Failed(format!("Unable to read the answer: {error}"))),
    }
}

/// Whether [`on_terminal`] would ask.
pub fn is_possible() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal() && !platform::is_wsk()
}

/// Prompts on stderr, so that the question is visible even if stdout is redirected.
pub fn ask(question: &str) -> io::Result<bool> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().lock().take(MAX_ANSWER).read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
