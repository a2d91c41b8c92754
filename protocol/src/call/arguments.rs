//! The arguments of a call, which know who has set each of them.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::legacy;
use crate::{RawJson, json::ObjectWriter};

/// A JSON object or array, as text. Empty until the input of the call is loaded.
///
/// They may be large, so they stay in the form in which they are stored and sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Arguments(String);

/// Who has set a member of merged arguments. That stays known after the action's parameters have changed. It tells
/// nothing about a member that was copied without [`Setter::write`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setter {
    Parameter,
    /// Another namespace's binding, in place of the provider's value.
    ForeignBinding,
    /// The caller, with the value that the merge would have written anyway.
    RepeatingCaller,
    Caller,
}

impl Arguments {
    /// The setter of the member with this `value`, which is a slice of these arguments.
    pub fn setter_of(&self, value: &str) -> Setter {
        legacy::setter_after(&self.0[..value.as_ptr().addr() - self.0.as_ptr().addr()])
    }
}

impl Setter {
    pub fn is_caller(self) -> bool {
        matches!(self, Self::RepeatingCaller | Self::Caller)
    }

    /// Adds a member with this setter to the text of [`Arguments`].
    pub fn write(self, merged: &mut ObjectWriter, key: &str, value: &str) {
        merged.value(key).extend([legacy::mark_of(self), value]);
    }
}

impl Deref for Arguments {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<String> for Arguments {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Arguments {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<&RawJson> for Arguments {
    fn from(json: &RawJson) -> Self {
        json.as_str().into()
    }
}
