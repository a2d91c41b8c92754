//! Notification targets. The API of namespaces has the same bodies.

use serde::{Deserialize, Serialize};

/// It has no `Debug`, because the URL is a secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewNotificationTarget {
    pub url: String,
    pub name: Option<String>,
    pub format: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhichNotificationTarget {
    pub name: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NotificationTarget {
    pub name: String,
    pub format: String,
    /// All that is shown of the URL.
    pub host: String,
    /// In milliseconds since the epoch.
    pub last_delivery: Option<u64>,
    /// Why the latest delivery failed.
    pub error: Option<String>,
}
