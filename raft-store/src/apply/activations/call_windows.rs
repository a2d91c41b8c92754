//! Stores the [windows of direct calls](protocol::incident::window), and opens their incidents. The shard's leader ends
//! those.

use std::ops::ControlFlow;

use protocol::incident::{
    IncidentKey, IncidentKind,
    window::{CallWindow, DirectCalls},
};

use super::incidents;
use crate::{
    apply::{self, ReadState, State, scan_prefix},
    error::StoreError,
    key_spaces::{CallWindows, Incidents, KeySpace},
};

pub fn add(state: &mut impl State, now_ms: u64, batch: &DirectCalls) -> Result<(), StoreError> {
    let key = &batch.key;
    let mut window = apply::get::<CallWindows>(state, key)?.unwrap_or_default();
    // The failures of an incident that has ended must not open the next.
    if window.is_failing && !is_open(state, key)? {
        window = CallWindow::default();
    }
    if let Some(failures) = window.add(batch, now_ms)
        && (is_open(state, key)? || !is_known_to_be_down(state, key)?)
    {
        incidents::update(state, key, |incident| failures.add_to(incident, now_ms))?;
    }
    apply::put::<CallWindows>(state, key, &window);
    Ok(())
}

/// Deletes the windows that have neither recent calls nor an incident.
pub fn expire(state: &mut impl State, now_ms: u64) -> Result<(), StoreError> {
    let mut idle = Vec::new();
    scan_prefix(state, &[CallWindows::NUMBER], &mut |key, value| {
        if apply::value::<CallWindows>(value)?.is_idle(now_ms) {
            idle.push(apply::key::<CallWindows>(key)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    for key in idle {
        if !is_open(state, &key)? {
            apply::delete::<CallWindows>(state, &key);
        }
    }
    Ok(())
}

fn is_open(state: &impl ReadState, key: &IncidentKey) -> Result<bool, StoreError> {
    Ok(apply::get::<Incidents>(state, key)?.is_some_and(|incident| incident.is_open()))
}

/// Whether people were told that the app is down. An unannounced outage may be one of many that are too short for that.
fn is_known_to_be_down(state: &impl ReadState, key: &IncidentKey) -> Result<bool, StoreError> {
    let outage = apply::get::<Incidents>(state, &IncidentKey { kind: IncidentKind::App, ..key.clone() })?;
    Ok(outage.is_some_and(|outage| outage.is_announced()))
}
