//! The configuration of this machine's systemd service, for commands that were not told which node to use.

use std::{fs::File, path::Path};

use crate::config::DEFAULT_DATA_DIR;

const SERVICE_CONFIG: &str = "/etc/whisp.toml";

/// Returns the service's file if this user can read it. As for the admin commands, a node that was started in the
/// working directory takes precedence.
pub(super) fn default_config() -> Option<&'static Path> {
    if Path::new(DEFAULT_DATA_DIR).exists() {
        return None;
    }
    File::open(SERVICE_CONFIG).ok()?;
    Some(Path::new(SERVICE_CONFIG))
}
