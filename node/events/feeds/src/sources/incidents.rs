//! The namespace's own failures and recoveries. They come from a log in its shard, so there is no connector.

use protocol::incident::{Incident, IncidentKey, IncidentKind, Notice, NoticeStatus, OVERFLOW};
use serde_json::{Value, json};
use whisp_public_api::bodies::monitoring::IncidentSummary;

use crate::source::{Connector, Delivery, Dialect, Feed, Invalid, Parameters, Request, Source};

/// The process of a feed's incident that is about refused signatures.
pub const SIGNATURE: &str = "signature";

pub struct IncidentSource;

impl Source for IncidentSource {
    fn name(&self) -> &'static str {
        "incidents"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["incidents/changes"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Alarms
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        None
    }

    fn configure(&self, _request: &Request<'_>) -> Result<Value, Invalid> {
        Ok(json!({}))
    }

    fn describe(&self, _feed: &Feed, _public_url: &str) -> Parameters {
        Parameters::new()
    }

    fn secrets(&self, _config: &Value) -> Vec<String> {
        Vec::new()
    }
}

/// An incident as the API lists it.
pub fn incident_json(key: &IncidentKey, incident: &Incident) -> Value {
    let (node, process) =
        if key.kind == IncidentKind::Cluster { (key.process.clone(), None) } else { (None, key.process.clone()) };
    json!(IncidentSummary {
        namespace: key.namespace.to_string(),
        kind: json!(key.kind).as_str().unwrap_or_default().to_owned(),
        name: key.name.clone(),
        summary: summary(key, incident.count, NoticeStatus::Failing),
        count: incident.count,
        since: incident.since_ms,
        last: incident.last_ms,
        message: incident.message.clone(),
        process,
        node,
        activation_id: incident.activation.map(|id| id.to_string()),
    })
}

/// A notice as triggers and webhooks get it.
pub fn notice_json(Notice { number, status, key, incident }: &Notice) -> Value {
    let mut shown = incident_json(key, incident);
    shown["id"] = json!(number);
    shown["status"] = json!(status);
    shown["summary"] = json!(summary(key, incident.count, *status));
    shown
}

/// One sentence that says what has happened.
pub fn summary(key: &IncidentKey, count: u64, status: NoticeStatus) -> String {
    let name = if key.name == OVERFLOW { "(several others)" } else { &key.name };
    let times = if count == 1 { "once".to_owned() } else { format!("{count} times") };
    let failed = format!("failed {times}");
    let succeeded = format!("succeeded again after failing {times}");
    let (subject, failing, recovered): (String, &str, &str) = match (key.kind, key.process.as_deref()) {
        (IncidentKind::Work, None) => (format!("The action {name}"), &failed, &succeeded),
        (IncidentKind::Work, Some(process)) => match process.split_once('.') {
            Some((_, schedule)) => (format!("The schedule {schedule} of the app {name}"), &failed, &succeeded),
            None => (format!("A task of the app {name}"), &failed, &succeeded),
        },
        (IncidentKind::Calls, _) => (format!("Calls to {name}"), &failed, &succeeded),
        (IncidentKind::Rule, _) => {
            (format!("The rule {name}"), "cannot invoke its action", "can invoke its action again")
        }
        (IncidentKind::Rollout, _) => (format!("The rollout of the app {name}"), &failed, &succeeded),
        (IncidentKind::Feed, None) => (format!("The feed of the trigger {name}"), "has stalled", "runs again"),
        (IncidentKind::Feed, Some(SIGNATURE)) => {
            (format!("The webhook {name}"), "has refused a signature", "accepts deliveries again")
        }
        (IncidentKind::Feed, Some(_)) => (format!("A schedule of the app {name}"), "has stalled", "runs again"),
        (IncidentKind::App, _) => (format!("The app {name}"), "is down", "is up again"),
        (IncidentKind::Worker, _) => {
            (format!("The app {name}"), "has workers that are down", "has all its workers again")
        }
        (IncidentKind::MinWarm, _) => (format!("The action {name}"), "cannot stay warm", "stays warm again"),
        (IncidentKind::Notification, _) => (format!("Notifications to {name}"), "are failing", "arrive again"),
        (IncidentKind::Cluster, Some(node)) => (format!("The problem {name} of {node}"), "needs attention", "is over"),
        (IncidentKind::Cluster, None) => (format!("The cluster's problem {name}"), "needs attention", "is over"),
    };
    format!("{subject} {}.", if status == NoticeStatus::Failing { failing } else { recovered })
}

pub fn describe_missed(count: u64) -> String {
    format!("{count} earlier notices were dropped before they could be delivered.")
}
