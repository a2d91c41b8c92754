//! What a task is asked to run. A task is accepted work, so the backlog queues, places and ends it.

use std::time::Duration;

use protocol::{
    app::{App, Form},
    retry::RetryPolicy,
};

/// The delay before the first retry.
const BACKOFF_MS: u64 = 1000;

/// What to run in an app.
#[derive(Debug, Clone)]
pub struct TaskSpec {
    /// The name in logs.
    pub process: String,
    pub command: String,
    /// `None` for the app's own time limit for tasks.
    pub timeout: Option<Duration>,
    pub retries: Option<RetryPolicy>,
    /// Its client follows the output, and so sees a failure unless it leaves first.
    pub is_interactive: bool,
}

/// The policy of a task that runs again up to `retries` times.
///
/// # Errors
/// The cause, as a clause.
pub fn retry_policy(retries: u32) -> Result<Option<RetryPolicy>, String> {
    if retries > RetryPolicy::MAX_RETRIES {
        return Err(format!("a task may have at most {} retries", RetryPolicy::MAX_RETRIES));
    }
    Ok((retries > 0).then_some(RetryPolicy { max: retries, backoff_ms: BACKOFF_MS }))
}

/// # Errors
/// A sentence, if `app` cannot run commands.
pub fn check_form(app: &App) -> Result<(), String> {
    if app.form == Form::Static {
        return Err("A static site has no container in which to run a command.".to_owned());
    }
    Ok(())
}
