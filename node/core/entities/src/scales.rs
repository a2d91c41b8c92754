//! How many workers each app runs, and which nodes have claimed them.
//!
//! The counts belong to the app, not to a version. A type that the serving version lacks keeps its count, so a rollback
//! brings its workers back.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, Revision, SessionId,
    app::processes::{WEB, check_worker_name},
    codec,
    command::MetaTxn,
    document::{Document, Table},
};
use raft_store::MetaReader;
use serde::{Deserialize, Serialize};
use whisp_base::task::boxed;
use whisp_public_api::bodies::apps::ScaleReport;

use crate::{DiskUse, Entities, EntityError, Source, transactions::unchanged};

/// The most workers of one app, of all types together.
pub const MAX_WORKERS: usize = 100;
/// What users are told about a worker that no node has claimed.
pub const UNPLACED: &str = "No node has memory for this worker, or none can run it.";

/// Stored under the app's name. Absent if all counts are 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// One entry for each worker of a type: the session that has claimed it, which may have ended since.
    pub workers: BTreeMap<String, Vec<Option<SessionId>>>,
}

impl Document for Scale {
    const TABLE: Table = Table::APP_SCALES;
}

/// The commands of the serving version, by type.
type Commands = BTreeMap<String, String>;

impl Scale {
    pub(crate) fn read(
        source: &impl Source,
        name: &FullyQualifiedName,
    ) -> Result<(Option<Revision>, Self), EntityError> {
        let Some(stored) = source.stored(&Self::meta_key(&name.to_string()))? else { return Ok(Default::default()) };
        let corrupted = |error| EntityError::Corrupted(format!("workers of {name}: {error}"));
        Ok((Some(stored.revision), codec::decode(&stored.value).map_err(corrupted)?))
    }

    pub(crate) fn total(&self) -> usize {
        self.workers.values().map(Vec::len).sum()
    }

    /// Adds or removes the workers with the highest numbers, so that the others keep their nodes.
    fn resize(&mut self, counts: &BTreeMap<String, usize>, commands: &Commands) -> Result<(), String> {
        let too_many = || format!("An app may have at most {MAX_WORKERS} workers, of all types together.");
        for (name, &count) in counts {
            let is_no_growth = self.workers.get(name).is_some_and(|claims| count <= claims.len());
            if !commands.contains_key(name) && !is_no_growth {
                return Err(unknown_type(name, commands));
            }
            if count > MAX_WORKERS {
                return Err(too_many());
            }
            self.workers.entry(name.clone()).or_default().resize(count, None);
        }
        self.workers.retain(|_, claims| !claims.is_empty());
        if self.total() > MAX_WORKERS { Err(too_many()) } else { Ok(()) }
    }
}

impl Entities {
    /// The workers of the app `name`, as applied on this node.
    ///
    /// # Errors
    /// 404 if there is no such app.
    #[boxed]
    pub async fn scale(&self, name: FullyQualifiedName) -> Result<ScaleReport, EntityError> {
        let commands = self.worker_commands(&name).await?.unwrap_or_default();
        self.reading(move |entities| report(&entities.0.meta, &name, commands)).await
    }

    /// Sets the `counts` of some types of workers, and keeps the others.
    ///
    /// # Errors
    /// An unknown type or too many workers (400), a limit or quota (403), no such app (404), no serving version (409).
    #[boxed]
    pub async fn set_scale(
        &self,
        name: FullyQualifiedName,
        counts: BTreeMap<String, usize>,
    ) -> Result<ScaleReport, EntityError> {
        self.up_to_date().await?;
        let not_serving = || EntityError::conflict("The app's first deployment has not finished. Scale it afterwards.");
        let commands = self.worker_commands(&name).await?.ok_or_else(not_serving)?;
        let limit = self.rates(&name.path.namespace).await?.concurrent_invocations;
        // Stopping workers must be possible on a full disk.
        let disk_use = if counts.values().all(|count| *count == 0) { DiskUse::Shrinks } else { DiskUse::Grows };
        let (app, known) = (name.clone(), commands.clone());
        self.transact(disk_use, move |entities| Ok(((), plan(&entities.0.meta, &app, &counts, &known, limit)?)))
            .await?;
        self.up_to_date().await?;
        self.reading(move |entities| report(&entities.0.meta, &name, commands)).await
    }

    /// `None` until the app's first version serves.
    async fn worker_commands(&self, name: &FullyQualifiedName) -> Result<Option<Commands>, EntityError> {
        if let Some(serving) = self.serving_app(name).await? {
            return Ok(Some(serving.processes.workers.clone()));
        }
        if self.action(name, None).await?.ok_or_else(EntityError::missing)?.app.is_some() {
            return Ok(None);
        }
        // An update may have made a plain action of an app, whose counts must remain removable.
        let app = name.clone();
        match self.reading(move |entities| Scale::read(&entities.0.meta, &app)).await? {
            (Some(_), _) => Ok(Some(Commands::new())),
            (None, _) => {
                Err(EntityError::refused(ErrorCode::NotFound, format!("'{}' is an action, not an app.", name.name)))
            }
        }
    }
}

/// The apps of `namespace` that have workers.
pub(crate) fn scaled_apps(meta: &MetaReader, namespace: &EntityName) -> Result<Vec<FullyQualifiedName>, EntityError> {
    let mut names = Vec::new();
    meta.visit_documents(Scale::TABLE, &format!("{namespace}/"), &mut |key, _| {
        names.extend(FullyQualifiedName::parse(&key).ok());
        ControlFlow::Continue(())
    })?;
    Ok(names)
}

fn plan(
    meta: &MetaReader,
    name: &FullyQualifiedName,
    counts: &BTreeMap<String, usize>,
    commands: &Commands,
    concurrency_limit: Option<u32>,
) -> Result<MetaTxn, EntityError> {
    let (app_revision, _) = meta.entity(name)?.ok_or_else(EntityError::missing)?;
    let (revision, before) = Scale::read(meta, name)?;
    let mut scale = before.clone();
    scale.resize(counts, commands).map_err(EntityError::bad_request)?;
    if let Some(limit) = concurrency_limit.filter(|_| scale.total() > before.total()) {
        check_concurrency(meta, &name.path.namespace, scale.total() - before.total(), limit)?;
    }
    let key = name.to_string();
    let op = if scale.workers.is_empty() { Scale::delete(&key) } else { scale.put(&key) };
    Ok(MetaTxn {
        conditions: vec![unchanged(name, Some(app_revision)), Scale::unchanged(&key, revision)],
        ops: Vec::from_iter((scale != before).then_some(op)),
    })
}

/// Keeps workers from being a way around an enforced `concurrentInvocations`.
fn check_concurrency(meta: &MetaReader, namespace: &EntityName, added: usize, limit: u32) -> Result<(), EntityError> {
    let mut total = added;
    for app in scaled_apps(meta, namespace)? {
        total += Scale::read(meta, &app)?.1.total();
    }
    if total <= limit as usize {
        return Ok(());
    }
    let text = format!(
        "The namespace {namespace} would have {total} workers, but its limit concurrentInvocations is {limit}. Run fewer \
         workers, or ask an operator to raise the limit."
    );
    Err(EntityError::refused(ErrorCode::Forbidden, text))
}

fn report(meta: &MetaReader, name: &FullyQualifiedName, commands: Commands) -> Result<ScaleReport, EntityError> {
    let mut report = ScaleReport::default();
    for (name, command) in commands {
        report.workers.entry(name).or_default().command = Some(command);
    }
    let (_, scale) = Scale::read(meta, name)?;
    let sessions = meta.sessions()?;
    let node_of = |claim: Option<SessionId>| {
        let open = sessions.iter().find(|newest| newest.open && Some(newest.session) == claim);
        open.map(|open| open.node_name.clone())
    };
    for (name, claims) in scale.workers {
        let workers = report.workers.entry(name).or_default();
        workers.count = claims.len();
        workers.nodes = claims.into_iter().map(node_of).collect();
    }
    Ok(report)
}

fn unknown_type(name: &str, commands: &Commands) -> String {
    if name == WEB {
        return "The `web` process scales with its requests. To keep servers ready, deploy with `--min-warm N`.".into();
    }
    if let Err(cause) = check_worker_name(name) {
        return format!("Only workers can be scaled, and {cause}.");
    }
    if commands.is_empty() {
        return format!("The app has no workers. Add a line `{name}: COMMAND` to its Procfile, and deploy it.");
    }
    let known: Vec<&str> = commands.keys().map(String::as_str).collect();
    format!("The app has no worker named `{name}`. It has: {}.", known.join(", "))
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;

    use super::*;

    const CLAIM: Option<SessionId> = Some(SessionId { node: NodeId(2), incarnation: 3 });

    fn stored() -> Scale {
        Scale { workers: [("a".to_owned(), vec![CLAIM, None])].into() }
    }

    fn resized(counts: &[(&str, usize)], types: &[&str]) -> Result<Scale, String> {
        let counts = counts.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        let commands = types.iter().map(|name| ((*name).to_owned(), String::new())).collect();
        let mut scale = stored();
        scale.resize(&counts, &commands).map(|()| scale)
    }

    #[test]
    fn stored_bytes_are_frozen() {
        let (name, claims) = ("010000000000000061", "0200000000000000010200000000000000030000000000000000");
        assert_eq!(hex::encode(codec::encode(&stored())), format!("010100000000000000{name}{claims}"));
    }

    #[test]
    fn remaining_workers_keep_their_nodes() {
        assert_eq!(resized(&[("a", 3)], &["a"]).unwrap().workers["a"], [CLAIM, None, None]);
        assert_eq!(resized(&[("a", 1)], &["a"]).unwrap().workers["a"], [CLAIM]);
        assert_eq!(resized(&[("b", 0)], &["a", "b"]), Ok(stored()));
    }

    #[test]
    fn a_type_that_the_version_lacks_can_only_shrink() {
        assert_eq!(resized(&[("a", 0)], &[]), Ok(Scale::default()));
        assert!(resized(&[("a", 3)], &[]).unwrap_err().contains("Procfile"));
    }

    #[test]
    fn the_maximum_holds_for_all_types_together() {
        assert_eq!(resized(&[("b", 98)], &["b"]).unwrap().total(), MAX_WORKERS);
        for count in [99, usize::MAX] {
            assert!(resized(&[("b", count)], &["b"]).unwrap_err().contains("at most 100"));
        }
    }
}
