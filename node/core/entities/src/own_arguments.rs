//! Recovers the caller's own arguments from merged ones, for work that is stored without its action's parameters.
//!
//! The node that stores a forwarded call has only its merged [`Arguments`], which know the [`Setter`] of each member.

use protocol::{
    call::{Arguments, Setter},
    json::{Members, ObjectWriter, compact},
};
use raft_store::mistakes::{self, Mistake};

use crate::resolved::ResolvedAction;

impl ResolvedAction {
    /// `merged` without the parameters that this action added to it. `None` if it can hold none.
    pub fn own_arguments(&self, merged: &Arguments) -> Option<String> {
        if self.takes_payload_as_is() {
            return None;
        }
        // An array replaces all parameters.
        let members = Members::parse(merged).ok()?;
        let mut own = ObjectWriter::new(String::with_capacity(merged.len()));
        for (key, value) in members.iter() {
            if !self.is_default(key, value.get()) || merged.setter_of(value.get()).is_caller() {
                own.raw(key, value.get());
            }
        }
        Some(own.finish())
    }

    /// `merged` with the caller as the setter of each member that names no parameter, because an update may add such a parameter.
    /// A merge copies these members as they were sent. `None` if nothing would change.
    pub fn with_all_setters(&self, merged: &Arguments) -> Option<Arguments> {
        let members = Members::parse(merged).ok()?;
        let setter = |key: &str, value: &str| {
            if self.places.contains_key(key) { merged.setter_of(value) } else { Setter::Caller }
        };
        if members.iter().all(|(key, value)| setter(key, value.get()) == merged.setter_of(value.get())) {
            return None;
        }
        let mut marked = ObjectWriter::new(String::with_capacity(merged.len() + 256));
        for (key, value) in members.iter() {
            setter(key, value.get()).write(&mut marked, key, value.get());
        }
        Some(marked.finish().into())
    }

    /// Adds a caller's argument to `merged` so that [`Self::own_arguments`] keeps it.
    pub(crate) fn write_own(&self, merged: &mut ObjectWriter, key: &str, value: &str) {
        if !self.places.contains_key(key) || mistakes::makes(Mistake::DropsArgumentsEqualToDefaults) {
            return merged.raw(key, value);
        }
        let repeats = self.is_default(key, &compact(value)) && !self.guard.protects(key) && !self.is_rebound(key);
        let setter = if repeats { Setter::RepeatingCaller } else { Setter::Caller };
        setter.write(merged, key, value);
    }

    /// Adds the value of the parameter `key` to `merged`.
    pub(crate) fn write_parameter(&self, merged: &mut ObjectWriter, key: &str, value: &str) {
        let setter = if self.is_rebound(key) { Setter::ForeignBinding } else { Setter::Parameter };
        setter.write(merged, key, value);
    }

    /// Whether the parameter `key` has the JSON text `value`.
    pub(crate) fn is_default(&self, key: &str, value: &str) -> bool {
        self.places.get(key).is_some_and(|place| self.parameters.0[*place].value.as_str() == value)
    }

    /// Whether another namespace's binding replaces the provider's value of `key`.
    fn is_rebound(&self, key: &str) -> bool {
        self.sharing.replaced.contains_key(key) && !self.is_own_code_of(&self.action.path.namespace)
    }
}
