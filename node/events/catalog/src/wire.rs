//! Messages between the node and a worker: one JSON value in each frame.

use std::{borrow::Cow, io};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};
use tokio::io::AsyncWrite;
use whisp_egress::Framing;

use crate::call::Failure;

/// The limit fits the largest arguments, or the largest result and the logs, with space for escapes.
pub(crate) const FRAMING: Framing = Framing::new(64 << 20);

#[derive(Serialize, Deserialize)]
pub(crate) struct Request<'a> {
    /// Such as `utils/sort`.
    pub action: Cow<'a, str>,
    pub namespace: Cow<'a, str>,
    pub public_url: Cow<'a, str>,
    #[serde(borrow)]
    pub arguments: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reply {
    /// Has the member `error` after a failure.
    pub result: Box<RawValue>,
    pub logs: Vec<String>,
}

/// Parses an invocation's arguments. They may be an array, or nested too deeply.
pub(crate) fn parameters(arguments: &RawValue) -> Result<Map<String, Value>, Failure> {
    match serde_json::from_str(arguments.get()) {
        Ok(Value::Object(parameters)) => Ok(parameters),
        Ok(_) => Err(Failure::new("The arguments must be a JSON object.")),
        Err(error) => Err(Failure::new(format!("The arguments cannot be read: {error}"))),
    }
}

pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    FRAMING.write(to, &serde_json::to_vec(message)?).await
}
