//! Tries the apps that use a secret with its new value, and decides whether to store that.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use whisp_client::{Client, DEFAULT_NAMESPACE, Error, Route, confirm, output};
use whisp_public_api::bodies::apps::{AppTrialRequest, AppTrials, CheckedApp, TrialOutcome};

/// A check that takes longer says what it waits for.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct CheckFlags {
    /// Also refuse a value if an app that uses it cannot be tried
    #[arg(long)]
    check: bool,
    /// Store a value even if an app does not start with it
    #[arg(long, conflicts_with = "check")]
    force: bool,
    /// Do not try the apps first
    #[arg(long, conflicts_with = "check")]
    no_check: bool,
}

impl CheckFlags {
    /// Fails if `values` must not be stored.
    pub(super) fn approve(&self, client: &Client, values: &BTreeMap<&str, &str>) -> Result<(), Error> {
        if self.no_check {
            return Ok(());
        }
        let breaks_app = match request(client, values) {
            Ok(AppTrials { mut apps }) => {
                apps.retain(|app| app.outcome != TrialOutcome::Passed);
                if apps.is_empty() {
                    return Ok(());
                }
                apps.iter().for_each(warn_of);
                apps.iter().any(|app| app.outcome == TrialOutcome::Failed)
            }
            Err(error) => match (error.status(), self.check) {
                (_, true) => return Err(error.context("Unable to try the apps, so no secret was changed")),
                // The host has no checks, or will refuse the secret for the same reason.
                (Some(400..=405), false) => return Ok(()),
                (_, false) => {
                    output::warning(format_args!("cannot try the apps with the new value: {error}"));
                    false
                }
            },
        };
        if self.force || !self.check && ask()?.unwrap_or(!breaks_app) {
            return Ok(());
        }
        Err(Error::Failed("No secret was changed. To store the value anyway, use --force".to_owned()))
    }
}

fn warn_of(app: &CheckedApp) {
    let predicate = if app.outcome == TrialOutcome::Failed { "does not start" } else { "could not be tried" };
    output::warning(format_args!(
        "app {} {predicate} with the new value: {}",
        app.name,
        app.cause.as_deref().unwrap_or_default()
    ));
    app.output.iter().for_each(|line| output::stderr_line(&format!("  {}", output::stderr_log_text(line))));
}

fn request(client: &Client, values: &BTreeMap<&str, &str>) -> Result<AppTrials, Error> {
    let (_in_progress, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        if io::stderr().is_terminal() && ended.recv_timeout(QUIET_PERIOD) == Err(RecvTimeoutError::Timeout) {
            output::stderr_line("Trying the apps with the new value. This can take a minute.");
        }
    });
    let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "app-trials"]);
    let secrets = values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    client.post(&route, &AppTrialRequest { secrets, ..AppTrialRequest::default() })?.json()
}

/// Whether the user wants to store the value. `None` without a terminal.
fn ask() -> Result<Option<bool>, Error> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(None);
    }
    let consent = confirm::ask("Store it anyway? The previous value cannot be restored.");
    consent.map(Some).map_err(|error| Error::Failed(format!("Unable to read the answer: {error}")))
}
