//! What the client says about commands that need the server.

use std::ffi::OsString;

use clap::Command;

use crate::CliError;

pub(super) const NEEDS_SERVER: &str = "needs the Whisp server for Linux, and this program is only the client";
pub(super) const NEEDS_URL: &str = "\
this program is only the client, so it needs --url (or WHISP_ADMIN_URL) and a token in WHISP_ADMIN_TOKEN or \
--token-file; create one on a node's machine with `whisp admin-token create NAME`";

/// A command, or one flag of it, that the client refuses.
struct Unavailable {
    path: &'static [&'static str],
    flag: Option<&'static str>,
    advice: &'static str,
}

const UNAVAILABLE: [Unavailable; 7] = [
    Unavailable {
        path: &["start"],
        flag: None,
        advice: "start a node on a Linux machine, and select it here with \
                 `whisp property set --apihost URL --auth KEY`",
    },
    Unavailable {
        path: &["doctor"],
        flag: None,
        advice: "run it on the node's machine, or see a running node's problems with `whisp status --url URL`",
    },
    Unavailable {
        path: &["runtimes"],
        flag: None,
        advice: "run it on the node's machine, or see a running node's kinds with `whisp status --url URL`",
    },
    Unavailable {
        path: &["cluster", "restore"],
        flag: None,
        advice: "copy the backup to the machine of the new cluster's first node, and run it there",
    },
    Unavailable {
        path: &["cluster", "backup-key"],
        flag: None,
        advice: "run it where the server is installed, or create the key here with `age-keygen -o FILE`",
    },
    Unavailable {
        path: &["cluster", "backup"],
        flag: Some("--offline"),
        advice: "run it on the stopped node's machine, or back up a running cluster with \
                 `whisp cluster backup FILE --url URL`",
    },
    Unavailable {
        path: &["cluster", "backup"],
        flag: Some("--verify"),
        advice: "run it where the server is installed; a backup taken with --url is checked as it arrives",
    },
];

/// The refusal for `words`, a normalized command line without the program's name. The words need not parse, because
/// correcting them would not help.
pub(super) fn refusal(words: &[OsString]) -> Option<CliError> {
    UNAVAILABLE.iter().find(|entry| entry.matches(words)).map(|entry| CliError::Usage(entry.message()))
}

/// Ends the help of each such command with its refusal.
pub(super) fn add_notes(mut root: Command) -> Command {
    for entry in &UNAVAILABLE {
        if let Some(command) = entry.path.iter().try_fold(&mut root, |parent, name| parent.find_subcommand_mut(name)) {
            let earlier = command.get_after_help().map(|text| format!("{text}\n")).unwrap_or_default();
            *command = std::mem::take(command).after_help(format!("{earlier}{}.", entry.message()));
        }
    }
    root
}

impl Unavailable {
    fn matches(&self, words: &[OsString]) -> bool {
        let Some((path, rest)) = words.split_at_checked(self.path.len()) else { return false };
        let mut flags = rest.iter().take_while(|word| *word != "--");
        path == self.path && self.flag.is_none_or(|flag| flags.any(|word| word == flag))
    }

    fn message(&self) -> String {
        let words: Vec<&str> = self.path.iter().copied().chain(self.flag).collect();
        format!("`whisp {}` {NEEDS_SERVER}; {}", words.join(" "), self.advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_words_elsewhere_are_not_refused() {
        for line in ["action invoke start", "cluster", "cluster backup restore", "cluster backup -- --offline"] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert!(refusal(&words).is_none(), "{line}");
        }
    }

    #[test]
    fn each_refusal_is_in_the_help_of_its_command() {
        let root = crate::grammar("whisp");
        for entry in &UNAVAILABLE {
            let command = entry.path.iter().fold(&root, |parent, name| parent.find_subcommand(name).unwrap());
            assert!(command.get_after_help().unwrap().to_string().contains(&entry.message()));
        }
    }
}
