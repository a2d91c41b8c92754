//! Decides which of the flags that it omits a deployment keeps.

use whisp_client::output;

use super::{TABLE, VersionFlag};
use crate::problem::one_line;

const HEADING: &str = "Flags of the current version, such as --static and --release (kept by default)";

#[derive(clap::Args)]
pub(crate) struct OmissionFlags {
    /// Drop one of them, such as static, release, worker=NAME or build-arg=NAME
    #[arg(long, value_name = "FLAG", value_parser = Selector::parse, help_heading = HEADING)]
    unset_flag: Vec<Selector>,
    /// Drop all that this command does not repeat
    #[arg(long, help_heading = HEADING)]
    drop_flags: bool,
    /// Keep them, and with --dry-run fail if the host cannot tell them
    #[arg(long, conflicts_with = "drop_flags", help_heading = HEADING)]
    pub keep_flags: bool,
}

/// A flag, or one use of a repeatable flag.
#[derive(Clone)]
struct Selector {
    name: &'static str,
    subject: Option<String>,
}

impl Selector {
    fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim_start_matches("--");
        let (name, subject) = text.split_once('=').map_or((text, None), |(name, subject)| (name, Some(subject)));
        match TABLE.iter().find(|row| row.name == name) {
            Some(row) if subject.is_some() && !row.is_repeatable => Err(format!("write only `{name}`")),
            Some(row) => Ok(Self { name: row.name, subject: subject.map(str::to_owned) }),
            None => Err(format!("expected one of {}", TABLE.each_ref().map(|row| row.name).join(", "))),
        }
    }

    fn matches(&self, flag: &VersionFlag) -> bool {
        flag.definition.name == self.name && (self.subject.is_none() || self.subject == flag.subject)
    }
}

impl OmissionFlags {
    /// Those of the `omitted` flags that the new version gets. Tells the user.
    pub(in crate::app) fn kept(&self, omitted: &[VersionFlag]) -> Vec<VersionFlag> {
        let is_dropped = |flag: &VersionFlag| self.drop_flags || self.unset_flag.iter().any(|it| it.matches(flag));
        let (dropped, kept): (Vec<_>, Vec<_>) = omitted.iter().cloned().partition(is_dropped);
        for (verb, flags) in [("Keeping", &kept), ("Dropping", &dropped)] {
            if !flags.is_empty() {
                let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
                output::stderr_line(&one_line(&format!("{verb} the current version's flags: {}", flags.join(" "))));
            }
        }
        for Selector { name, subject } in
            self.unset_flag.iter().filter(|it| !omitted.iter().any(|flag| it.matches(flag)))
        {
            let subject = subject.as_ref().map(|subject| format!(" {subject}")).unwrap_or_default();
            output::warning(one_line(&format!("there is no kept flag --{name}{subject} to drop")));
        }
        kept
    }
}
