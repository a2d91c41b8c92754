//! Shell commands that install the rules of `deploy/apparmor`, for messages to users who have only the binary.

use std::{fs, os::unix::ffi::OsStrExt, path::Path};

/// pasta's profile accepts signals only from processes without a profile.
const SIGNAL_RULE: &str = "signal (receive) set=(kill, term) peer=whisp{,-*},";
/// pasta's profile has no local include, but like most it includes the files in this directory.
const BASE_RULES: &str = "/etc/apparmor.d/abstractions/base.d";

/// Whether only programs with a profile may use user namespaces without root, as on Ubuntu 24.04.
pub(crate) fn restricts_user_namespaces() -> bool {
    fs::read_to_string("/proc/sys/kernel/apparmor_restrict_unprivileged_userns").is_ok_and(|value| value.trim() == "1")
}

/// A command that lets `binary` create user namespaces and kill pasta. Each path gets a profile of its own.
pub(crate) fn allow_user_namespaces(binary: &Path) -> String {
    // `?` matches any byte, so neither the shell nor AppArmor needs escapes.
    let pattern = replace_special_bytes(binary, b"/._-", '?');
    let name = format!("whisp{}", replace_special_bytes(binary, b"_", '-'));
    let profile = format!("abi <abi/4.0>, profile {name} {pattern} flags=(unconfined) {{ userns, }}");
    format!("echo '{profile}' | sudo tee /etc/apparmor.d/{name} && {}", allow_signals())
}

/// A command that lets a node under one of Whisp's profiles kill pasta.
pub(crate) fn allow_signals() -> String {
    format!(
        "sudo mkdir -p {BASE_RULES} && echo '{SIGNAL_RULE}' | sudo tee {BASE_RULES}/whisp && \
         sudo apparmor_parser --replace /etc/apparmor.d"
    )
}

fn replace_special_bytes(path: &Path, kept: &[u8], replacement: char) -> String {
    let replace =
        |byte: &u8| if byte.is_ascii_alphanumeric() || kept.contains(byte) { char::from(*byte) } else { replacement };
    path.as_os_str().as_bytes().iter().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profile_is_for_the_given_binary_whatever_its_path_contains() {
        let command = allow_user_namespaces(Path::new("/home/zoë/it's {a}/whisp-0.6"));
        let name = "whisp-home-zo---it-s--a--whisp-0-6";
        assert!(command.contains(&format!("profile {name} /home/zo??/it?s??a?/whisp-0.6 flags")), "{command}");
        assert!(command.contains(&format!("tee /etc/apparmor.d/{name} && ")), "{command}");
    }

    #[test]
    fn the_command_installs_the_shipped_signal_rule() {
        let shipped = include_str!("../../../../deploy/apparmor/whisp-signals");
        assert_eq!(shipped.lines().last(), Some(SIGNAL_RULE));
    }
}
