//! Decides whether a deployment keeps the flags that it omits.

use std::{
    env,
    io::{self, IsTerminal},
};

use whisp_client::{output, platform};

use super::VersionFlag;
use crate::{Error, problem::one_line};

const HEADING: &str = "Omitted flags (a terminal asks; a script drops them with a warning)";

#[derive(clap::Args)]
pub(crate) struct OmissionFlags {
    /// Keep the flags that say how the current version is built and run, such as --spa and --release
    #[arg(long, help_heading = HEADING)]
    pub keep_flags: bool,
    /// Drop those of them that this command does not repeat
    #[arg(long, conflicts_with = "keep_flags", help_heading = HEADING)]
    drop_flags: bool,
}

impl OmissionFlags {
    /// Whether the new version of `app` gets the `omitted` flags. Tells the user.
    pub(in crate::app) fn keeps(&self, app: &str, omitted: &[VersionFlag]) -> Result<bool, Error> {
        if omitted.is_empty() {
            return Ok(false);
        }
        if self.keep_flags || self.drop_flags {
            let verb = if self.keep_flags { "Keeping" } else { "Dropping" };
            let flags: Vec<String> = omitted.iter().map(ToString::to_string).collect();
            output::stderr_line(&one_line(&format!("{verb} the current version's flags: {}", flags.join(" "))));
            return Ok(self.keep_flags);
        }
        if can_ask() {
            return ask(app, omitted);
        }
        for flag in omitted {
            output::warning(one_line(&format!(
                "the previous version had {flag} and this one does not; repeat the flag, or add --keep-flags"
            )));
        }
        Ok(false)
    }
}

/// Some CI services give their jobs a terminal, at which nobody would answer.
fn can_ask() -> bool {
    let is_ci = env::var("CI").is_ok_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
    io::stdin().is_terminal() && io::stderr().is_terminal() && !is_ci && !platform::is_wsk()
}

fn ask(app: &str, omitted: &[VersionFlag]) -> Result<bool, Error> {
    output::stderr_line(&one_line(&format!("The current version of {app} has flags that this command omits:")));
    omitted.iter().for_each(|flag| output::stderr_line(&format!("  {}", one_line(&flag.to_string()))));
    loop {
        eprint!("Keep them? [Y/n] ");
        let mut answer = String::new();
        let read = io::stdin().read_line(&mut answer);
        if read.map_err(|error| Error::Failed(format!("cannot read the answer: {error}")))? == 0 {
            output::stderr_line("");
            let cause = "there was no answer, so nothing was deployed; --keep-flags or --drop-flags answers in advance";
            return Err(Error::Failed(cause.to_owned()));
        }
        match answer.trim().to_ascii_lowercase().as_str() {
            "" | "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => output::stderr_line("Press Enter to keep them, n to drop them, or Ctrl-C to deploy nothing."),
        }
    }
}
