//! What the server's program lends to `whisp dev`, so that this crate needs neither the store nor the sandbox.

use std::{io, path::Path};

use serde::{Deserialize, Serialize};

/// The functions that clean up after a node. A program that supplies them must also have `whisp start`.
#[derive(Clone, Copy)]
pub struct LocalNode {
    pub read_state: ReadState,
    /// Removes the cgroups of a dead node's sandboxes, given their state directory.
    pub remove_cgroups: fn(&Path),
}

/// A line of the file that keeps the state between runs.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedKey {
    pub key: String,
    /// In milliseconds since the epoch.
    pub expires: Option<u64>,
    pub value_base64: String,
}

/// Visits the keys that the node with this data directory, which has ended, holds for a namespace.
pub type ReadState = fn(&Path, &str, &mut dyn FnMut(SavedKey) -> io::Result<()>) -> io::Result<()>;
