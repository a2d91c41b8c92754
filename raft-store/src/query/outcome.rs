//! Reads how an activation ended.

use std::sync::Arc;

use protocol::{Activation, ActivationId, EntityName, idempotency::Outcome};

use crate::{
    apply::{self, ReadState},
    error::StoreError,
    key_spaces::{Ended, KeyedResults, Records},
};

/// The outcome of `id`: its record, or else the result that was kept for its idempotency key.
pub(crate) fn of(state: &impl ReadState, namespace: &EntityName, id: ActivationId) -> Result<Outcome, StoreError> {
    let record = match apply::get::<Records>(state, &(id.day(), id))? {
        Some(stored) => Some(Arc::unwrap_or_clone(stored.record)),
        None => apply::get::<KeyedResults>(state, &id)?.flatten(),
    };
    Ok(match record {
        Some(record) if record.namespace == *namespace => {
            Outcome::Ended(Box::new(Activation { logs: Vec::new(), ..record }))
        }
        None if apply::get::<Ended>(state, &(id.day(), id))?.is_some() => Outcome::Unrecorded,
        _ => Outcome::Pending,
    })
}
