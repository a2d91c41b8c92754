//! Recovers the caller's own arguments from merged ones, for work that is stored without its action's parameters.
//!
//! The node that stores a forwarded call has only the merged text, and released messages cannot gain a field. The text
//! itself therefore tells the two apart: a parameter is written as `"key":value`, and a caller's equal argument as
//! `"key": value`. An action with credentials marks every argument that names a parameter in this way, so that the two can be told
//! apart even after its parameters have changed.

use protocol::json::{Members, ObjectWriter};
use raft_store::mistakes::{self, Regression};

use crate::resolved::ResolvedAction;

impl ResolvedAction {
    /// `merged` without the parameters that this action added to it. `None` if it can hold none.
    #[doc(hidden)]
    pub fn own_arguments(&self, merged: &str) -> Option<String> {
        if self.takes_payload_as_is() {
            return None;
        }
        // An array replaces all parameters.
        let members = Members::parse(merged).ok()?;
        let mut own = ObjectWriter::new(String::with_capacity(merged.len()));
        for (key, value) in members.iter() {
            let is_parameter = self.is_default(key, value.get()) && !Self::is_marked_own(merged, value.get());
            if !is_parameter {
                own.raw(key, value.get());
            }
        }
        Some(own.finish())
    }

    /// Adds a caller's argument to `merged` so that [`Self::own_arguments`] keeps it.
    pub(crate) fn write_own(&self, merged: &mut ObjectWriter, key: &str, value: &str) {
        let text = merged.value(key);
        if self.needs_mark(key, value) && !mistakes::has(Regression::DropsArgumentsEqualToDefaults) {
            text.push(' ');
        }
        text.push_str(value);
    }

    /// Whether a caller's argument could be taken for a parameter without its mark.
    pub(crate) fn needs_mark(&self, key: &str, value: &str) -> bool {
        self.is_default(key, value) || self.has_credentials() && self.places.contains_key(key)
    }

    /// Whether `value`, a slice of `merged`, has the mark of a caller's argument.
    pub(crate) fn is_marked_own(merged: &str, value: &str) -> bool {
        !merged[..value.as_ptr().addr() - merged.as_ptr().addr()].ends_with(':')
    }

    /// Whether the parameter `key` has the JSON text `value`.
    pub(crate) fn is_default(&self, key: &str, value: &str) -> bool {
        self.places.get(key).is_some_and(|place| self.parameters.0[*place].value.as_str() == value)
    }
}
