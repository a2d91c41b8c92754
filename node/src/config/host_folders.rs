//! `[host_folders]`: directories that the containers of some namespaces may read. The backend checks what they contain.

use std::collections::BTreeMap;

use protocol::EntityName;
use whisp_containers::backend::process::host_folders::{EVERYONE, HostFolder};

use super::{BackendChoice, ConfigError, NodeConfig};

const MAX_FOLDERS: usize = 64;
const MAX_NAME_BYTES: usize = 64;

/// By name.
pub(super) type Raw = BTreeMap<String, HostFolder>;

pub(super) fn check(config: &NodeConfig) -> Result<(), ConfigError> {
    let folders = &config.process.host_folders.folders;
    let invalid = |reason: String| ConfigError::invalid("host_folders", reason);
    if folders.len() > MAX_FOLDERS {
        return Err(invalid(format!("must list at most {MAX_FOLDERS} folders")));
    }
    for (name, folder) in folders {
        check_folder(name, folder).map_err(|reason| invalid(format!("{name:?} {reason}")))?;
    }
    let containers = &config.containers;
    if !folders.is_empty() && (matches!(containers.backend, BackendChoice::Docker) || containers.unsafe_no_sandbox) {
        return Err(invalid("needs containers.backend = \"process\", with its sandbox".to_owned()));
    }
    Ok(())
}

fn check_folder(name: &str, folder: &HostFolder) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || !(1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Err(format!("must be a name of 1 to {MAX_NAME_BYTES} letters, digits, `-` and `_`"));
    }
    if !folder.path.is_absolute() {
        return Err("needs an absolute `path`".to_owned());
    }
    let is_valid = |namespace: &String| namespace == EVERYONE || EntityName::new(namespace).is_ok();
    if folder.namespaces.is_empty() || !folder.namespaces.iter().all(is_valid) {
        return Err(format!("needs `namespaces` with their names, or with \"{EVERYONE}\" for all"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::tests::parse;

    #[test]
    fn mistakes_are_named() {
        let valid = "containers.backend = 'process'\nhost_folders.models = { path = '/srv/m', namespaces = ['alice'] }";
        parse(valid).unwrap();
        for (right, wrong, reason) in [
            ("models", "'../a'", "must be a name"),
            ("/srv/m", "m", "absolute"),
            ("'alice'", "", "`namespaces`"),
            ("alice", "team-*", "`namespaces`"),
            ("process", "docker", "containers.backend"),
        ] {
            let error = parse(&valid.replace(right, wrong)).unwrap_err();
            assert!(error.starts_with("host_folders") && error.contains(reason), "{error}");
        }
    }
}
