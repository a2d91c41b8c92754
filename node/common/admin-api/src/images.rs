//! The bodies of `/images`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `{"image": REFERENCE}` or `{"kind": KIND}`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhichImage {
    pub image: Option<String>,
    pub kind: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImageReport {
    pub enabled: bool,
    pub capacity_bytes: u64,
    /// Includes removed images that containers still use.
    pub used_bytes: u64,
    /// The image of each kind that runs in one.
    pub kinds: BTreeMap<String, String>,
    /// Sorted by reference. References with the same repository and digest share their files.
    pub images: Vec<CachedImage>,
    /// The references that are being pulled.
    pub pulling: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CachedImage {
    pub reference: String,
    pub digest: String,
    /// Disk space.
    pub bytes: u64,
    /// Containers that use the image, including starting ones.
    pub containers: usize,
    /// When the reference last changed, in milliseconds since the epoch.
    pub pulled_ms: u64,
}
