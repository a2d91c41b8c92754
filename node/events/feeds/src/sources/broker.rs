//! What the Kafka and MQTT sources share: [`parameters`], [`Credentials`], and the [`Encoding`] of message values.

mod credentials;
mod encoding;
pub(super) mod parameters;

pub(super) use credentials::Credentials;
pub(super) use encoding::{Encoding, Undecodable, write_base64, write_json};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::source::SourceError;

/// Reads a configuration that `Source::configure` returned. The parser's error is dropped, as it may quote a secret.
pub(super) fn stored<T: DeserializeOwned>(config: &Value) -> Result<T, SourceError> {
    T::deserialize(config).map_err(|_| SourceError("The feed's stored configuration is invalid.".to_owned()))
}

/// Runs `work` on the blocking pool, so that the other feeds of the worker continue.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SourceError> + Send + 'static,
) -> Result<T, SourceError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| SourceError(format!("The client failed: {error}")))?
}
