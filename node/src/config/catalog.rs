//! `[catalog]`: the built-in packages of `/whisk.system`.

use serde::Deserialize;

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Catalog {
    /// Whether this node installs and updates them.
    pub install: bool,
    /// Whether this node, when it starts, installs those that were deleted.
    pub restore: bool,
}

impl Default for Catalog {
    fn default() -> Self {
        Self { install: true, restore: false }
    }
}
