//! Describes a write by the names that it changes. Values are never read.

use protocol::{
    command::{MetaKey, MetaOp},
    document::Table,
    entity::Collection,
    incident::shorten,
};

use super::MAX_TEXT;

/// Further changes of a write are only counted.
const MAX_NAMED: usize = 5;

pub(super) fn is_of_trail(op: &MetaOp) -> bool {
    matches!(op, MetaOp::Delete(MetaKey::Document(Table::AUDIT, _)))
}

pub(super) fn describe(ops: &[MetaOp]) -> Vec<String> {
    let mut all = ops.iter().filter_map(change);
    let mut changes: Vec<_> = all.by_ref().take(MAX_NAMED).map(|text| shorten(&text, MAX_TEXT)).collect();
    changes.dedup();
    match all.count() {
        0 => {}
        more => changes.push(format!("and {more} more")),
    }
    changes
}

fn change(op: &MetaOp) -> Option<String> {
    match op {
        MetaOp::Put { key: MetaKey::Entity(name), list: Some(list), .. } => {
            let kind = match list.collection {
                Collection::Actions => "action",
                Collection::Triggers => "trigger",
                Collection::Rules => "rule",
                Collection::Packages => "package",
            };
            Some(format!("set {kind} {name}"))
        }
        MetaOp::Put { key, .. } | MetaOp::Copy { to: key, .. } => Some(format!("set {}", target(key)?)),
        MetaOp::Reinstate { action, .. } => Some(format!("set action {action}")),
        MetaOp::Delete(key) => Some(format!("delete {}", target(key)?)),
        MetaOp::DeletePackageContents(name) => Some(format!("delete the actions of {name}")),
    }
}

/// `None` for bookkeeping, and for any table whose keys are not known to be harmless.
fn target(key: &MetaKey) -> Option<String> {
    let (kind, name) = match key {
        MetaKey::Entity(name) => return Some(format!("entity {name}")),
        // Their keys hold hashes of secrets.
        MetaKey::Document(Table::API_KEYS, _) => return Some("API access".to_owned()),
        // What a namespace's keys share.
        MetaKey::Document(Table::ROLE_KEYS, name) if name.ends_with('/') => return None,
        MetaKey::Subject(name) => ("user", name.as_str()),
        MetaKey::Limits(namespace) => ("limits of", namespace.as_str()),
        MetaKey::Setting(name) => ("setting", name.as_str()),
        MetaKey::Document(table, name) => (document_kind(*table)?, name.as_str()),
        MetaKey::Code(_) | MetaKey::AuthKey(_) | MetaKey::EnforcedRates(_) => return None,
    };
    Some(format!("{kind} {name}"))
}

fn document_kind(table: Table) -> Option<&'static str> {
    Some(match table {
        Table::FEEDS => "feed",
        Table::APIS => "API",
        Table::DOMAINS => "domain",
        Table::ADMIN_TOKENS => "admin token",
        Table::APP_HOSTS => "host",
        Table::APP_INGRESS => "access to",
        Table::APP_SCALES => "workers of",
        Table::NOTIFICATION_TARGETS => "notification target",
        Table::SECRETS => "secret",
        Table::ROLE_KEYS => "key",
        Table::QUOTAS => "quotas of",
        _ => return None,
    })
}
