//! Metric definitions and their text encoding.

pub mod list;

use std::fmt;

use prometheus_client::{encoding::text, registry::Registry};

/// Encodes `registry` in the OpenMetrics text format.
///
/// # Errors
/// Never, unless a collector is broken.
pub fn render(registry: &Registry) -> Result<String, fmt::Error> {
    let mut text = String::new();
    text::encode(&mut text, registry)?;
    Ok(text)
}
