//! The configuration of this machine's systemd service, for commands that select no other node.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    path::Path,
};

use crate::config::{DEFAULT_DATA_DIR, outbound_proxy::ProxyVariables};

pub(super) const CONFIG_FILE: &str = "/etc/whisp.toml";
pub(super) const VARIABLES_FILE: &str = "/etc/default/whisp";
const MAX_VARIABLES_BYTES: u64 = 1 << 20;

/// Whether a command with this `--config` and `--data-dir` concerns the service. As for the admin commands, a node that
/// was started in the working directory takes precedence. Fails if the default is a file that this user cannot read.
pub(super) fn is_selected(config: Option<&Path>, data_dir: Option<&Path>) -> io::Result<bool> {
    if data_dir.is_some() {
        return Ok(false);
    }
    if let Some(config) = config {
        return Ok(config == Path::new(CONFIG_FILE));
    }
    if Path::new(DEFAULT_DATA_DIR).exists() {
        return Ok(false);
    }
    match File::open(CONFIG_FILE) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The `WHISP_*` and proxy variables that systemd sets for the service.
pub(super) fn variables() -> Result<BTreeMap<String, String>, String> {
    if fs::metadata(VARIABLES_FILE).is_ok_and(|file| file.len() > MAX_VARIABLES_BYTES) {
        return Err(format!("{VARIABLES_FILE} is larger than {} MB", MAX_VARIABLES_BYTES >> 20));
    }
    match fs::read_to_string(VARIABLES_FILE) {
        Ok(text) => parse_variables(&text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(format!("cannot read {VARIABLES_FILE}: {error}")),
    }
}

/// Reads one-line assignments as systemd's `EnvironmentFile` does, which skips all other lines, even those with `export`.
fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    for (name, value) in text.split(['\n', '\r']).filter_map(|line| line.split_once('=')) {
        let name = name.trim();
        if !name.starts_with("WHISP_") && !ProxyVariables::names().any(|known| known == name) {
            continue;
        }
        let Some(value) = unquote(value.trim()) else {
            return Err(format!("{name} in {VARIABLES_FILE} has an escape or an unclosed quote"));
        };
        variables.insert(name.to_owned(), value.to_owned());
    }
    Ok(variables)
}

/// Returns `None` for the rest of systemd's syntax: escapes, several quoted parts, and several lines.
fn unquote(value: &str) -> Option<&str> {
    if let Some(rest) = value.strip_prefix('\'') {
        return rest.strip_suffix('\'').filter(|inner| !inner.contains('\''));
    }
    if let Some(rest) = value.strip_prefix('"') {
        return rest.strip_suffix('"').filter(|inner| !inner.contains(['"', '\\']));
    }
    (!value.contains('\\')).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_as_systemd_reads_them() {
        let cases = [
            ("WHISP_A=b=c # d", Some("b=c # d")),
            ("  WHISP_A = \"b c\" \r\n", Some("b c")),
            (r"WHISP_A='b\c'", Some(r"b\c")),
            ("WHISP_A=first\nOTHER=a\\b\nWHISP_A=last", Some("last")),
            ("#WHISP_A=b\n;WHISP_A=b\nexport WHISP_A=b\nWHISP_A", None),
        ];
        for (text, expected) in cases {
            let variables = parse_variables(text).unwrap();
            assert_eq!(variables.get("WHISP_A").map(String::as_str), expected, "{text}");
        }
    }

    #[test]
    fn unsupported_syntax_is_reported_without_the_value() {
        for value in ["'secret", "secret\\\nmore", r#""secret\"""#, "'secret' 'more'"] {
            let error = parse_variables(&format!("WHISP_TOKEN={value}")).unwrap_err();
            assert!(error.starts_with("WHISP_TOKEN") && !error.contains("secret"), "{error}");
        }
    }
}
