//! Recovers the caller's own arguments from merged ones, for work that is stored without its action's parameters.
//!
//! The node that stores a forwarded call has only the merged text, and released messages cannot gain a field. The text
//! itself therefore tells the two apart: a parameter is written as `"key":value`, and a caller's equal argument as
//! `"key": value`.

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
            // The value is a slice of `merged`.
            let offset = value.get().as_ptr().addr() - merged.as_ptr().addr();
            let is_parameter = self.is_default(key, value.get()) && merged[..offset].ends_with(':');
            if !is_parameter {
                own.raw(key, value.get());
            }
        }
        Some(own.finish())
    }

    /// Adds a caller's argument to `merged` so that [`Self::own_arguments`] keeps it.
    pub(crate) fn write_own(&self, merged: &mut ObjectWriter, key: &str, value: &str) {
        let text = merged.value(key);
        if self.is_default(key, value) && !mistakes::has(Regression::DropsArgumentsEqualToDefaults) {
            text.push(' ');
        }
        text.push_str(value);
    }

    /// Whether the parameter `key` has the JSON text `value`.
    pub(crate) fn is_default(&self, key: &str, value: &str) -> bool {
        self.places.get(key).is_some_and(|place| self.parameters.0[*place].value.as_str() == value)
    }
}
