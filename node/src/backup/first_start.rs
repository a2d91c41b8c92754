//! Protects restored data from the configuration of its first node. A backup has neither parameter keys nor settings, so a
//! restore leaves a list of those that its data needs, and the node starts only with them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use protocol::{codec, command::MetaKey, entity::Entity};
use raft_store::Store;
use whisp_admin_api::enumerate;
use whisp_cluster::{
    entities::decode,
    raft::Groups,
    roster::{KEY_SETTING, Roster, SettingValues},
};
use whisp_entities::EntityError;

use crate::config::{NodeConfig, shared};

/// Exists from a restore until the end of the first start.
const FILE: &str = "restored.toml";

/// The settings of the parameter keys that a backup's actions and packages are encrypted with.
#[derive(Default)]
pub(super) struct UsedKeys(BTreeSet<String>);

impl UsedKeys {
    /// `chunk` is one of `meta`.
    pub fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), EntityError> {
        for (name, entity) in raft_store::entities_in(chunk)? {
            let parameters = match decode(&name, &entity)? {
                Entity::Action(action) => action.parameters,
                Entity::Package(package) => package.parameters,
                Entity::Trigger(_) | Entity::Rule(_) => continue,
            };
            self.0.extend(parameters.0.into_iter().filter_map(|it| Some([KEY_SETTING, &it.encryption?].concat())));
        }
        Ok(())
    }
}

/// The first start on a restored data directory.
pub(crate) struct FirstStart(PathBuf);

impl FirstStart {
    /// Lists what the data in `store` needs of the old cluster's settings. Blocking.
    pub(super) fn prepare(data_dir: &Path, store: &Store, used: &UsedKeys) -> io::Result<()> {
        let stored = store.meta().get(&MetaKey::Setting(Roster::SETTING.to_owned())).map_err(io::Error::other)?;
        let roster = stored.map(|stored| codec::decode::<Roster>(&stored.value)).transpose();
        let roster = roster.map_err(io::Error::other)?.unwrap_or_default();
        let is_needed = |key: &str, value: &str| {
            used.0.contains(key)
                || shared::turns_encryption_on(key, value)
                || roster.raised_retentions().any(|raised| raised == key)
        };
        let mut needed = roster.settings.clone();
        needed.retain(|key, value| is_needed(key, value));
        let mut file = File::create(data_dir.join(FILE))?;
        file.write_all(toml::to_string(&needed).map_err(io::Error::other)?.as_bytes())?;
        file.sync_all()
    }

    /// `None` for any other start.
    ///
    /// # Errors
    /// If `config` lacks what the data needs.
    pub fn check(config: &NodeConfig) -> io::Result<Option<Self>> {
        let path = config.data_dir.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let mut missing: SettingValues = toml::from_str(&text).map_err(io::Error::other)?;
        let declared = shared::declared(config);
        // Only a key must be the same. Any other value that the operator writes is a decision.
        missing.retain(|key, old| declared.get(key).is_none_or(|new| key.starts_with(KEY_SETTING) && new != old));
        if missing.is_empty() {
            return Ok(Some(Self(path)));
        }
        Err(io::Error::other(format!(
            "its data needs the old cluster's {}; put that into the configuration, or accept the loss by deleting its line \
             from {}",
            enumerate(missing.iter().map(|(key, value)| format!("{key} ({value})"))),
            path.display()
        )))
    }

    /// Call it before records can expire and schedules tick.
    pub async fn finish(self, groups: &Groups) -> io::Result<()> {
        groups.record_restore().await.map_err(io::Error::other)?;
        fs::remove_file(self.0)
    }
}
