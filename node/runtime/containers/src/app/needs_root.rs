//! Says what to change in an image that has failed because it needs a real root.

use super::AppServer;

const SWITCH_USER: &str = "replace su, runuser or sudo with gosu, su-exec or setpriv, or run the command directly";
const START_DIRECTLY: &str = "start the server directly, or with supervisord, instead of s6-overlay";
const REMOVE_CHECK: &str = "remove the check for root, or move that step into a RUN instruction";

/// Parts of programs' error messages, in lower case, with the remedy.
const REMEDIES: &[(&str, &str)] = &[
    ("su: authentication failure", SWITCH_USER),
    ("su: must be ", SWITCH_USER),
    ("runuser: may not be used", SWITCH_USER),
    ("sudo: the \"no new privileges\"", SWITCH_USER),
    ("sudo must be owned by uid 0", SWITCH_USER),
    ("drop privilege as nonroot user", "remove the `user=` lines from supervisord's configuration"),
    ("s6-overlay-suexec: fatal", START_DIRECTLY),
    ("setpriv: apply ", "remove setpriv's options for capabilities"),
    ("seteuid: operation not permitted", "remove the program that switches to root, such as cron"),
    ("/proc/1/fd/", "write to /dev/stdout and /dev/stderr instead of /proc/1/fd"),
    ("must be run as root", REMOVE_CHECK),
    ("must run as root", REMOVE_CHECK),
    ("must be root", REMOVE_CHECK),
];

impl AppServer {
    /// Adds the remedy to the log of a failed process, if its last output shows that it needs root.
    pub(super) fn note_if_root_is_needed(&self) {
        if self.process.emulates_users()
            && let Some(remedy) = remedy(&self.last_output())
        {
            self.note(&format!("whisp: images run without root on this node; {remedy}"));
        }
    }
}

fn remedy(output: &[String]) -> Option<&'static str> {
    let output = output.join("\n").to_lowercase();
    REMEDIES.iter().find(|(symptom, _)| output.contains(symptom)).map(|(_, remedy)| *remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_for_lack_of_root_have_a_remedy() {
        for (line, expected) in [
            ("Password: su: Authentication failure", Some(SWITCH_USER)),
            ("This script must be run as root.", Some(REMOVE_CHECK)),
            ("NOTICE: [pool www] 'user' directive is ignored when FPM is not running as root", None),
            ("Access denied for user 'root'@'db'", None),
        ] {
            assert_eq!(remedy(&[line.to_owned()]), expected, "{line}");
        }
    }
}
