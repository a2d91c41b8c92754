//! Ctrl-C ends the command, but not its map, so the command says how to go on.

use std::{
    io::{self, IsTerminal},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{Error, output, signals};

/// Holds the advice that SIGINT or SIGTERM prints before it ends the process.
pub(super) struct Interrupt(Arc<Mutex<String>>);

impl Interrupt {
    pub fn listen() -> Result<Self, Error> {
        let advice = Arc::new(Mutex::new("nothing has run".to_owned()));
        let current = Arc::clone(&advice);
        let exit = move || {
            // Held until the exit, so that the command cannot take a step that makes the advice wrong.
            let advice = current.lock().unwrap_or_else(PoisonError::into_inner);
            if io::stderr().is_terminal() {
                output::stderr_line("");
            }
            output::stderr_line(&format!("interrupted: {advice}"));
            std::process::exit(signals::INTERRUPTED);
        };
        signals::on_stop(exit).map_err(|error| Error::Failed(format!("Unable to listen for signals: {error}")))?;
        Ok(Self(advice))
    }

    pub fn advise(&self, advice: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = output::advice(advice);
    }
}
