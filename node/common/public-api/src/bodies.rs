//! The bodies of Whisp's own routes. The node writes and the client reads the same type, so a renamed member does not
//! compile.
//!
//! A request refuses unknown members. A response ignores them, and a member that an earlier release lacks has a
//! default. IDs and versions are text, because the client only passes them on. Times are milliseconds since the epoch.

pub mod activations;
pub mod apis;
pub mod apps;
pub mod builds;
pub mod dead_letters;
pub mod dependents;
pub mod last_deployment;
pub mod logs;
pub mod lookup;
pub mod maps;
pub mod monitoring;
pub mod rollouts;
pub mod schedules;
pub mod sign_in;
pub mod state;
pub mod stats;
pub mod tasks;
pub mod team;
pub mod versions;

use std::ops::Deref;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error},
};
use serde_json::Value;

/// A body as the client has received it. It serializes to the host's JSON, so `--json` also shows the members that
/// this release does not know.
#[derive(Debug, Clone)]
pub struct Received<T> {
    pub body: T,
    pub json: Value,
}

impl<T> Deref for Received<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

impl<T> Serialize for Received<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Received<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let body = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { body, json })
    }
}

/// A member that is `None` if it is absent, and `Some(None)` if it is null.
pub type Nullable<T> = Option<Option<T>>;

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        Received,
        apps::AppSummary,
        rollouts::RolloutPhase,
        schedules::{RunState, ScheduleRun},
        tasks::TaskState,
        versions::ListedVersion,
    };

    #[test]
    fn a_later_release_is_read_and_shown_whole() {
        let sent = json!({ "name": "shop", "region": "eu", "rollout": { "state": "verifying" } });
        let app: Received<AppSummary> = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!((app.name.as_str(), app.rollout().unwrap().state), ("shop", RolloutPhase::Unknown));
        assert_eq!(json!(app), sent);
    }

    #[test]
    fn null_differs_from_an_absent_member() {
        let serving = |app| serde_json::from_value::<AppSummary>(app).unwrap().serving;
        assert_eq!((serving(json!({})), serving(json!({ "serving": null }))), (None, Some(None)));
    }

    #[test]
    fn both_shapes_of_a_version_are_read() {
        let failed = json!({ "version": "0.0.2", "updated": 2, "failed": true, "rollout": {} });
        let listed: Vec<ListedVersion> = serde_json::from_value(json!([{ "version": "0.0.1" }, failed])).unwrap();
        assert!(matches!(listed[..], [ListedVersion::Kept(_), ListedVersion::Failed(_)]));
    }

    #[test]
    fn a_run_has_its_own_states_and_those_of_a_task() {
        let state = |name| serde_json::from_value::<ScheduleRun>(json!({ "state": name })).unwrap().state;
        let expected = [RunState::Retrying, RunState::Unknown, RunState::Attempt(TaskState::TimedOut)];
        assert_eq!(["retrying", "unknown", "timed-out"].map(state), expected);
    }
}
