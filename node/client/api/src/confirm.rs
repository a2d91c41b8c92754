//! Asks for consent to what cannot be undone.

use std::io::{self, BufRead, Read};

/// Maximum length of the answer, in bytes.
const MAX_ANSWER: u64 = 64;

/// Prompts on stderr, so that the question is visible even if stdout is redirected.
pub fn ask(question: &str) -> io::Result<bool> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().lock().take(MAX_ANSWER).read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
