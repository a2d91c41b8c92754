//! Asks for consent to what cannot be undone.

use anyhow::Context;

use super::CliError;

pub fn ask(question: &str) -> Result<bool, CliError> {
    Ok(whisp_client::confirm::ask(question).context("failed to read the confirmation")?)
}
