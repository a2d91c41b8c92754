//! Ctrl-C during `whisp deploy`. The first lets the current change end, so that all changes can be undone. The second
//! exits at once, and names what stays changed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use whisp_client::{output, signals};

use crate::Error;

/// The default never fires.
#[derive(Clone, Default)]
pub(super) struct Interruption(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_requested: bool,
    /// The changes that have begun, and have not been undone.
    changed: Vec<String>,
    has_ended: bool,
}

impl Interruption {
    pub fn listen(&self) -> Result<(), Error> {
        let interruption = self.clone();
        signals::on_stop(move || interruption.request())
            .map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")))
    }

    /// Returns whether the change of `subject` may begin.
    pub fn begin_change(&self, subject: &str) -> bool {
        let mut state = self.state();
        if !state.is_requested {
            state.changed.push(subject.to_owned());
        }
        !state.is_requested
    }

    pub fn undone(&self, subject: &str) {
        self.state().changed.retain(|other| other != subject);
    }

    /// All changes have been made.
    pub fn end(&self) {
        self.state().has_ended = true;
    }

    fn request(&self) {
        let mut state = self.state();
        let message = if state.has_ended {
            "Interrupted. The project is deployed.".to_owned()
        } else if state.changed.is_empty() {
            "Interrupted. Nothing was changed.".to_owned()
        } else if state.is_requested {
            format!(
                "Interrupted. The host may still finish the current change. Not restored: {}.",
                state.changed.join(", ")
            )
        } else {
            state.is_requested = true;
            return output::stderr_line(
                "Interrupted. Waiting for the current change; unless it is the last, the project is then restored. \
                 Press Ctrl-C again to exit at once.",
            );
        };
        output::stderr_line(&output::clean(&message));
        std::process::exit(signals::INTERRUPTED);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
