//! The settings that belong to a cluster: what a node declares, and which values then apply to it. No I/O.
//!
//! `shared/keys.rs` classifies the keys, and `shared/text.rs` spells their values. [`Roster`] decides the cluster's values.
//! `shared/ending.rs` finds those that end with a node, and `shared/recipients.rs` the keys that encrypt a backup.

pub(crate) mod ending;
mod keys;
pub(crate) mod recipients;
#[cfg(test)]
mod tests;
mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{ByteSize, NodeId};
use sha2::{Digest, Sha256};
use whisp_cluster::roster::{Roster, SettingValues};
use whisp_entities::requirements::KEY_SETTING;

pub(crate) use self::keys::RETENTION;
use self::{
    keys::{AT_START, COMPARED, CURRENT_KEY, LIVE},
    text::SettingText,
};
use super::{HumanSize, NodeConfig, Raw, activations::DEFAULT_RETENTION};

const UNSET: &str = "nothing";

/// What a node does with the cluster's value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// It uses that value, from the moment that it changes.
    Live,
    /// It takes that value when it starts, unless it sets its own.
    AtStart,
    /// It keeps its own value, which is secret or widens access to its host.
    Compared,
}

impl Sharing {
    pub fn of(name: &str) -> Self {
        if LIVE.iter().any(|key| key.name == name) {
            Self::Live
        } else if AT_START.iter().any(|key| key.name == name) {
            Self::AtStart
        } else {
            Self::Compared
        }
    }
}

/// What validation loses of a file: which keys it sets, if only to their defaults, and fingerprints of the compared ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct WrittenKeys {
    adoptable: BTreeSet<&'static str>,
    fingerprints: BTreeMap<&'static str, String>,
}

impl WrittenKeys {
    pub(super) fn of(file: &toml::Table) -> Self {
        let value = |name: &str| {
            let mut path = name.split('.');
            let first = file.get(path.next()?)?;
            path.try_fold(first, |table, key| table.get(key))
        };
        let fingerprint = |name: &'static str| {
            let text = Some(text::canonical(value(name)?)).filter(|text| !text.is_empty())?;
            Some((name, format!("fingerprint {}", hex::encode(&Sha256::digest(text)[..4]))))
        };
        Self {
            adoptable: LIVE.iter().chain(AT_START).map(|key| key.name).filter(|name| value(name).is_some()).collect(),
            fingerprints: COMPARED.iter().filter_map(|key| fingerprint(key.name)).collect(),
        }
    }
}

/// The settings in the profile of a node with `config`.
pub(crate) fn declared(config: &NodeConfig) -> SettingValues {
    let (defaults, mut values) = (defaults(), SettingValues::new());
    for key in LIVE.iter().chain(AT_START) {
        let value = (key.get)(config);
        // A program that embeds a node has no file.
        if config.written.adoptable.contains(key.name) || value != (key.get)(&defaults) {
            values.insert(key.name.to_owned(), value);
        }
    }
    for key in COMPARED.iter().filter(|key| (key.concerns)(config)) {
        let fingerprint = config.written.fingerprints.get(key.name).map_or(UNSET, String::as_str);
        values.insert(key.name.to_owned(), fingerprint.to_owned());
    }
    values.extend(recipients::declared(config));
    let keys = config.parameter_storage.fingerprints();
    values.extend(keys.map(|(id, fingerprint)| ([KEY_SETTING, id].concat(), format!("fingerprint {fingerprint}"))));
    values
}

/// The configuration of `node`, whose own is `own` and whose profile is in `roster`.
pub(crate) fn effective(own: &NodeConfig, roster: &Roster, node: NodeId) -> NodeConfig {
    let mut config = own.clone();
    let unset = AT_START.iter().filter(|key| roster.declarations(key.name).all(|(other, _)| other != node));
    for key in LIVE.iter().chain(unset) {
        if let Some(value) = roster.settings.get(key.name)
            && (key.set)(&mut config, value).is_none()
        {
            tracing::error!(
                key = key.name,
                value,
                "failed to read a setting of the cluster; keeping this node's value"
            );
        }
    }
    let held = is_retention_held(roster).then_some(DEFAULT_RETENTION);
    let retention = retentions(roster).chain(held).fold(config.activations.retention, Duration::max);
    config.activations.retention = retention;
    config.logs.retention = retention;
    // The two values may come from different files.
    config.idempotency.ttl = config.idempotency.ttl.min(retention);
    let current = config.parameter_storage.current_id();
    config.parameter_storage = own.parameter_storage.with_current(current, has_current_key(roster, node));
    config
}

/// Whether the default applies although some node sets less. One file must not delete what most nodes have kept so far.
pub(crate) fn is_retention_held(roster: &Roster) -> bool {
    !roster.confirmed.contains(RETENTION) && retentions(roster).max().is_some_and(|longest| longest < DEFAULT_RETENTION)
}

fn retentions(roster: &Roster) -> impl Iterator<Item = Duration> {
    roster.declarations(RETENTION).filter_map(|(_, value)| Duration::read(value))
}

/// Whether the setting makes the cluster encrypt new parameters.
pub(crate) fn turns_encryption_on(key: &str, value: &str) -> bool {
    key == CURRENT_KEY && value != "off"
}

/// Whether `node` can encrypt parameters as the cluster does.
pub(crate) fn has_current_key(roster: &Roster, node: NodeId) -> bool {
    roster.settings.get(CURRENT_KEY).is_none_or(|id| roster.agrees(node, &[KEY_SETTING, id].concat()))
}

/// The keys for which a node that has `started` with one configuration needs a restart to get the `wanted` one.
pub(crate) fn awaiting_restart(started: &NodeConfig, wanted: &NodeConfig) -> BTreeSet<String> {
    AT_START.iter().filter(|key| (key.get)(started) != (key.get)(wanted)).map(|key| key.name.to_owned()).collect()
}

/// The values that apply to a node, of the adoptable keys that some member sets.
pub(crate) fn in_effect(started: &NodeConfig, current: &NodeConfig, roster: &Roster) -> SettingValues {
    let keys = LIVE.iter().map(|key| (key, current)).chain(AT_START.iter().map(|key| (key, started)));
    let set = keys.filter(|(key, _)| roster.settings.contains_key(key.name));
    set.map(|(key, config)| (key.name.to_owned(), (key.get)(config))).collect()
}

fn defaults() -> NodeConfig {
    // These two defaults depend on the machine, and may be invalid.
    let mut raw = Raw { node_name: Some("whisp".to_owned()), ..Raw::default() };
    raw.containers.memory = Some(HumanSize(ByteSize::mib(1024)));
    raw.checked().expect("the defaults are valid")
}
