//! Reports the events that active rules have dropped. The op that records a fire does it, whether or not the record is
//! stored, so no crash can lose the report.

use protocol::{
    command::Finish,
    incident::{Finding, Incident, IncidentKey, IncidentKind},
    rule_log,
};

use super::{call_stats, incidents, rules};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::Incidents,
};

/// Counts each refusal in the record of a `trigger` as an error and in the incident of its rule, and ends those
/// incidents whose rules have invoked their actions.
pub fn report(state: &mut impl State, now_ms: u64, trigger: &Finish) -> Result<(), StoreError> {
    let record = &trigger.record;
    let errors = protocol::call_stats::refused_rules(record);
    if errors.is_none() && !incidents::has_any(state, &record.namespace)? || !rules(state)?.reports_refused_events {
        return Ok(());
    }
    if let Some((minute, counts)) = errors {
        call_stats::increase(state, &minute, &counts)?;
    }
    let fire = trigger.store.then_some(record.activation_id);
    for line in rule_log::read(&record.logs) {
        let key = IncidentKey::new(&record.namespace, IncidentKind::Rule, line.rule_name());
        if line.is_refusal() {
            let message = line.explain(record.name.as_str());
            incidents::update(state, &key, |incident| incident.observe_dropped_event(message, fire, now_ms))?;
        } else if line.activation_id.is_some()
            && apply::get::<Incidents>(state, &key)?.as_ref().is_some_and(Incident::is_dropping_events)
        {
            incidents::observe(state, now_ms, &key, &Finding::Healthy)?;
        }
    }
    Ok(())
}
