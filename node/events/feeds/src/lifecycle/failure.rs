//! Why a feed action fails, in the words of OpenWhisk's providers.

use protocol::messages;
use serde_json::{Value, json};

use crate::{
    context::Unavailable,
    source::{Dialect, Invalid, SourceError},
};

#[derive(Debug)]
pub(super) enum Failure {
    UnsupportedEvent,
    NoTriggerName,
    /// The trigger or the key is not of the caller's namespace.
    NotAuthorized,
    Conflict,
    /// The text holds no credentials.
    Refused(String),
}

impl Failure {
    pub fn into_result(self, dialect: Dialect) -> Value {
        let text = match (&self, dialect) {
            (Self::UnsupportedEvent, _) => return json!({ "error": "unsupported lifecycleEvent" }),
            (Self::NoTriggerName, Dialect::Alarms) => "no trigger name parameter was provided",
            (Self::NoTriggerName, Dialect::Kafka) => "You must supply a 'triggerName' parameter.",
            (Self::NotAuthorized, Dialect::Alarms) => "Trigger authentication request failed.",
            (Self::NotAuthorized, Dialect::Kafka) => "You are not authorized for this trigger.",
            (Self::Conflict, _) => messages::CONCURRENT_MODIFICATION,
            (Self::Refused(text), _) => text,
        };
        match dialect {
            Dialect::Alarms => json!({ "error": { "error": text } }),
            Dialect::Kafka => json!({ "error": text }),
        }
    }
}

impl From<Unavailable> for Failure {
    fn from(Unavailable(text): Unavailable) -> Self {
        Self::Refused(text)
    }
}

impl From<Invalid> for Failure {
    fn from(Invalid(text): Invalid) -> Self {
        Self::Refused(text)
    }
}

impl From<SourceError> for Failure {
    fn from(SourceError(text): SourceError) -> Self {
        Self::Refused(text)
    }
}
