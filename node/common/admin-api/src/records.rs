//! The deletion of activation records.

use serde::{Deserialize, Serialize};

/// The body of `POST /records/delete`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteRecords {
    pub namespace: String,
    /// As in the `name` filter of activation lists. `None` selects all names.
    pub name: Option<String>,
    /// The latest start, in milliseconds since the epoch.
    pub upto: u64,
}

/// The response to it, and to a namespace's `DELETE …/records`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct DeletedRecords {
    pub deleted: u64,
    /// If records remain, the `upto` of the next request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}
