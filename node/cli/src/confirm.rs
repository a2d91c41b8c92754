//! Asks for consent to what cannot be undone.

use std::io::{self, BufRead, Read};

use anyhow::Context;

use super::CliError;

/// Maximum length of the answer, in bytes.
const MAX_ANSWER: u64 = 64;

/// Prompts on stderr, so that the question is visible even if stdout is redirected.
pub fn ask(question: &str) -> Result<bool, CliError> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().lock().take(MAX_ANSWER).read_line(&mut answer).context("failed to read the confirmation")?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
