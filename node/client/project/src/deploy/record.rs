//! Records on the host what a deployment replaces, so that `whisp rollback` can restore it from any machine.
//!
//! The record is written before the first change, so it also covers a deployment that is killed. The deployment after
//! an unfinished one continues its record, because the state between the two is none that anybody has wanted. So
//! does a forced deployment in which nothing differs.

mod unnamed;

use std::collections::BTreeSet;

use whisp_client::{Error, Route, output};
use whisp_public_api::bodies::{
    last_deployment::{LastDeployment, MAX_SIZE, ReplacedVersion},
    versions::VersionSummary,
};

pub(super) use self::unnamed::LastUnnamed;
use super::{
    Operation,
    step::{Request, Step},
};
use crate::{Project, host::Host, marker, project::split_package, stage::StageChoice};

/// A record names this many other changes.
const MAX_OTHER_CHANGES: usize = 20;
const MORE_CHANGES: &str = "made further changes";

/// Where the host keeps the record of one stage of a project.
pub(super) struct RecordPlace(Route);

impl RecordPlace {
    pub fn of(host: &Host, project: &Project) -> Self {
        Self::at(host, &project_key(project))
    }

    fn at(host: &Host, key: &str) -> Self {
        Self(Route::new(["namespaces", &host.namespace, "last-deployments", key]))
    }

    /// `None` also on a host that keeps no records.
    pub fn read(&self, host: &Host) -> Result<Option<LastDeployment>, Error> {
        match host.client.get_as(&self.0) {
            Err(error) if takes_no_record(&error) => Ok(None),
            read => read.map(Some).map_err(|error| error.context("cannot read the record of the last deployment")),
        }
    }

    pub fn write(&self, host: &Host, record: &LastDeployment) -> Result<(), Error> {
        host.client.put(&self.0, record).map(drop)
    }
}

/// A project without a name is known by its packages.
fn project_key(project: &Project) -> String {
    let actions = project.entities.iter().filter(|it| it.kind().collection() == "actions");
    let packages: BTreeSet<&str> =
        actions.filter(|_| project.declared_name.is_none()).map(|action| split_package(&action.name).0).collect();
    marker::digest("", &(&project.declared_name, stage_name(project), packages))
}

fn stage_name(project: &Project) -> Option<&str> {
    if let StageChoice::Chosen(stage) = &project.stage { Some(&stage.name) } else { None }
}

/// A host below feature level 8 says so, or lacks the route. A key that may not write fails at its first change.
fn takes_no_record(error: &Error) -> bool {
    error.lacks_route()
}

/// The version that gets the calls, or most of them. `versions` begins with the current one.
pub(super) fn in_service(versions: &[VersionSummary]) -> Option<&VersionSummary> {
    versions.iter().find(|version| version.stable).or(versions.first())
}

/// The ID of the deployment that has written `version`.
pub(super) fn written_by(version: &VersionSummary) -> Option<&String> {
    version.deployment.as_ref().map(|stamp| &stamp.id)
}

pub(super) struct Recorder {
    place: RecordPlace,
    last_unnamed: Option<LastUnnamed>,
    id: String,
    state: State,
}

enum State {
    NotBegun,
    /// The host keeps no records.
    Unrecorded,
    Begun {
        previous: Option<LastDeployment>,
        own: Vec<ReplacedVersion>,
        continued: LastDeployment,
    },
}

impl Recorder {
    /// `id` is that in the stamps of the deployment.
    pub fn new(host: &Host, project: &Project, id: String) -> Self {
        let state = if host.shows_own_parameters { State::NotBegun } else { State::Unrecorded };
        Self { place: RecordPlace::of(host, project), last_unnamed: LastUnnamed::of(host, project), id, state }
    }

    /// Call it before any change. Further calls do nothing.
    pub fn begin(&mut self, host: &Host, steps: &[Step]) -> Result<(), Error> {
        if !matches!(self.state, State::NotBegun) || steps.is_empty() {
            return Ok(());
        }
        let previous = self.place.read(host)?;
        let is_repetition = steps.iter().all(is_rewrite);
        let continued = remains(host, previous.as_ref().filter(|previous| !previous.finished || is_repetition))?;
        let is_continued = |step: &Step| continued.replaced.iter().any(|it| it.name == step.change.name);
        let mut own = Vec::new();
        for step in steps.iter().filter(|step| replaces_version(step) && (!is_repetition || is_continued(step))) {
            own.extend(in_service(&host.versions(&host.own(&step.change.name))?).map(|it| self.replaced(step, it)));
        }
        // A single change cannot stop halfway, and the host may complete it without this client.
        let record = LastDeployment { finished: steps.len() == 1, ..self.record(&continued, &own, steps.iter()) };
        // In this order, a failure in between cannot make an earlier record pass for the last.
        let written = self.place.write(host, &record).and_then(|()| match &mut self.last_unnamed {
            Some(last) if !is_repetition => last.claim(host),
            _ => Ok(()),
        });
        self.state = match written {
            Ok(()) => State::Begun { previous, own, continued },
            Err(error) if takes_no_record(&error) => State::Unrecorded,
            Err(error) => return Err(error.context("cannot record the deployment, so nothing was changed")),
        };
        Ok(())
    }

    /// Call it when all `steps` but the deletions have succeeded.
    pub fn finish(&self, host: &Host, steps: &[Step]) {
        let written = match &self.state {
            State::Unrecorded => Ok(()),
            // Nothing differs, so an unfinished deployment has made all its changes.
            State::NotBegun => self.place.read(host).and_then(|stored| match stored.filter(|it| !it.finished) {
                Some(stored) => self.place.write(host, &LastDeployment { finished: true, ..stored }),
                None => Ok(()),
            }),
            State::Begun { .. } if steps.len() == 1 => Ok(()),
            State::Begun { own, continued, .. } => {
                self.place.write(host, &LastDeployment { finished: true, ..self.record(continued, own, steps.iter()) })
            }
        };
        warn_if_stale(written);
    }

    /// Call it after a failure, with the steps that were `left` in effect.
    pub fn withdraw(&self, host: &Host, left: &[&Step]) {
        let State::Begun { previous, own, continued } = &self.state else { return };
        let written = self.place.read(host).and_then(|stored| match previous {
            // Another deployment has begun since.
            _ if stored.as_ref().is_none_or(|stored| stored.id != self.id) => Ok(()),
            _ if !left.is_empty() => self.place.write(host, &self.record(continued, own, left.iter().copied())),
            Some(previous) => self.place.write(host, previous),
            None => host.client.delete(&self.place.0).map(drop),
        });
        let last_unnamed = self.last_unnamed.as_ref().filter(|_| left.is_empty());
        warn_if_stale(written.and_then(|()| last_unnamed.map_or(Ok(()), |last| last.give_back(host))));
    }

    fn replaced(&self, step: &Step, version: &VersionSummary) -> ReplacedVersion {
        let has_release_command = |request: &Request| matches!(request, Request::App { release: Some(it), .. } if it.bundle.processes.release.is_some());
        ReplacedVersion {
            name: step.change.name.clone(),
            app: step.is_app,
            version: version.version.clone(),
            revision: version.revision,
            written_by: written_by(version).cloned(),
            replaced_by: self.id.clone(),
            released: step.requests.iter().any(has_release_command),
            restored: false,
        }
    }

    /// The record of a `continued` deployment that is followed by `steps`, which replace some of the versions `own`.
    fn record<'a>(
        &self,
        continued: &LastDeployment,
        own: &[ReplacedVersion],
        steps: impl Iterator<Item = &'a Step>,
    ) -> LastDeployment {
        let mut record = LastDeployment { id: self.id.clone(), ..continued.clone() };
        for step in steps {
            if let Some(replaced) = own.iter().find(|it| replaces_version(step) && it.name == step.change.name) {
                match record.replaced.iter_mut().find(|earlier| earlier.name == replaced.name) {
                    Some(earlier) => {
                        earlier.replaced_by.clone_from(&self.id);
                        earlier.released |= replaced.released;
                    }
                    None => record.replaced.push(replaced.clone()),
                }
            }
            let change = other_change(step).filter(|change| !record.other_changes.contains(change));
            record.other_changes.extend(change);
        }
        if record.other_changes.len() > MAX_OTHER_CHANGES {
            record.other_changes.truncate(MAX_OTHER_CHANGES);
            record.other_changes.push(MORE_CHANGES.to_owned());
        }
        if serde_json::json!(record).to_string().len() as u64 > MAX_SIZE.bytes() {
            record.replaced.clear();
            record.other_changes = vec!["updated more functions than can be recorded".to_owned()];
        }
        record
    }
}

/// What is still in effect of the deployment `earlier`. All its other changes count as made.
fn remains(host: &Host, earlier: Option<&LastDeployment>) -> Result<LastDeployment, Error> {
    let mut remains = earlier.cloned().unwrap_or_default();
    for replaced in std::mem::take(&mut remains.replaced) {
        if host.versions(&host.own(&replaced.name))?.first().and_then(written_by) == Some(&replaced.replaced_by) {
            remains.replaced.push(replaced);
        }
    }
    Ok(remains)
}

fn replaces_version(step: &Step) -> bool {
    step.change.entity.collection() == "actions" && step.change.operation == Operation::Update && step.replaces_entity()
}

/// `--force` also writes what does not differ.
fn is_rewrite(step: &Step) -> bool {
    step.change.operation == Operation::Update && (step.change.details.is_empty() || step.repeats_feed)
}

/// What `step` changes that an earlier version does not undo. Never a value.
fn other_change(step: &Step) -> Option<String> {
    if step.change.operation == Operation::Update && step.is_app {
        let part = |request: &Request| match request {
            Request::App { claims, .. } => (!claims.is_empty()).then_some("host names"),
            Request::Ingress(_) => Some("access"),
            _ => Some("schedules"),
        };
        let parts = Vec::from_iter(step.requests.iter().filter_map(part).collect::<BTreeSet<_>>());
        return (!parts.is_empty()).then(|| format!("updated the {} of {}", parts.join(" and "), step.subject()));
    }
    (!replaces_version(step) && !is_rewrite(step))
        .then(|| format!("{}d {}", step.change.operation.verb(), step.subject()))
}

fn warn_if_stale(written: Result<(), Error>) {
    if let Err(error) = written {
        output::warning(format_args!("the record for `whisp rollback` was not updated: {error}"));
    }
}
