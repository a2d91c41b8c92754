//! Refuses an edit after which another operation takes the same requests to the same action with less protection.
//!
//! A deleted operation's requests go to `ANY` or to a shorter path, and a new operation takes its requests from those.

use protocol::EntityName;
use serde_json::Value;

use super::{
    dropped::{implies, inherited},
    has_limits, operation_name, operations,
    replacement::routed_samples,
};
use crate::swagger::{Definition, Operation};

/// `before` and `after` differ in single operations.
///
/// # Errors
/// The text for the caller.
pub fn check_rerouted(before: &Value, after: &Value, namespace: &EntityName) -> Result<(), String> {
    let (old_operations, new_operations) = (operations(before), operations(after));
    if !old_operations.values().any(|operation| operation["security"].is_array() || has_limits(operation)) {
        return Ok(());
    }
    // Storing reports an invalid document.
    let (Ok(old), Ok(new)) = (Definition::compile(before, namespace), Definition::compile(after, namespace)) else {
        return Ok(());
    };
    let name = |operation: &Operation| operation_name(&operation.name[operation.method.len() + 1..], operation.method);
    let security = |swagger: &Value, operation: Option<&&Value>| {
        operation.and_then(|operation| operation["security"].as_array().cloned()).unwrap_or_else(|| inherited(swagger))
    };
    for (earlier, later) in routed_samples(&old, &new) {
        let Some(earlier) = earlier else { continue };
        let backends = earlier.backend.as_ref().zip(later.backend.as_ref());
        let (from, to) = (name(earlier), name(later));
        if from == to || backends.is_none_or(|(one, other)| one.action != other.action) {
            continue;
        }
        let (required, given) = (security(before, old_operations.get(&from)), security(after, new_operations.get(&to)));
        if implies(&given, &required) && later.policy.limits.len() >= earlier.policy.limits.len() {
            continue;
        }
        let way_out = if new_operations.contains_key(&from) {
            format!("Import a document that states the policies of {to}.")
        } else {
            format!("Delete {to} first, or import a document without {from} to open them on purpose.")
        };
        return Err(format!(
            "Requests for {from} would reach the same action through {to}, without its key, scopes or rate limits. \
             {way_out}"
        ));
    }
    Ok(())
}
