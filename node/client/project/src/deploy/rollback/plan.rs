//! Decides what a rollback restores, and finds all that speaks against it before anything changes.

use whisp_public_api::bodies::{
    last_deployment::{LastDeployment, ReplacedVersion},
    versions::VersionSummary,
};

use crate::{
    Error, Project,
    app::rollout,
    deploy::record::{LastUnnamed, in_service, written_by},
    host::{self, Host},
    problem::one_line,
};

const DEPLOY_EARLIER: &str = "deploy the earlier commit with `whisp deploy`";
const OTHER_PACKAGES: &str = "a manifest with other packages was deployed since, and without `project.name` it may be \
                              this project's; roll back from its checkout";

#[derive(Default)]
pub(super) struct RollbackPlan {
    /// Apps come first, because only they can fail to start. The rest is in the reverse order of deployment.
    pub restorations: Vec<Restoration>,
    /// What `--force` overrules.
    objections: Vec<String>,
    /// Why an earlier version cannot return to service.
    obstacles: Vec<String>,
    /// What the last deployment did besides replacing versions.
    other_changes: Vec<String>,
    /// Whether it replaced any.
    has_replaced: bool,
}

pub(super) struct Restoration {
    pub replaced: ReplacedVersion,
    pub current_revision: u64,
    /// During a canary, that of the stable version.
    pub serving_revision: u64,
}

/// What has become of a function or app since a deployment set out to replace its version.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// It has the version of that deployment.
    Deployed,
    /// It was never replaced, or has been restored.
    Earlier,
    Changed,
}

impl Standing {
    /// `versions` begins with the current one.
    fn of(replaced: &ReplacedVersion, versions: &[VersionSummary]) -> Self {
        let writer = versions.first().and_then(written_by);
        let has_canary = versions.iter().any(|version| version.stable);
        if writer == Some(&replaced.replaced_by) {
            return if has_canary { Self::Changed } else { Self::Deployed };
        }
        let is_copy = writer.is_some() && writer == replaced.written_by.as_ref() && !has_canary;
        let is_untouched = in_service(versions).is_some_and(|version| version.revision == replaced.revision);
        if replaced.restored || is_copy || is_untouched { Self::Earlier } else { Self::Changed }
    }
}

impl Restoration {
    pub fn subject(&self) -> String {
        subject(&self.replaced)
    }
}

fn subject(replaced: &ReplacedVersion) -> String {
    format!("{} {}", if replaced.app { "app" } else { "action" }, replaced.name)
}

impl RollbackPlan {
    pub fn of(host: &Host, project: &Project, record: &LastDeployment) -> Result<Self, Error> {
        let has_replaced = !record.replaced.is_empty();
        let mut plan = Self { other_changes: record.other_changes.clone(), has_replaced, ..Self::default() };
        if let Some(last) = LastUnnamed::of(host, project)
            && !last.is_this_project(host)?
        {
            plan.objections.push(OTHER_PACKAGES.to_owned());
        }
        for replaced in record.replaced.iter().rev() {
            // Projects without a name share a record if they have the same packages.
            let is_declared = project.entities.iter().any(|entity| entity.id() == ("actions", replaced.name.clone()));
            if project.declared_name.is_none() && !is_declared {
                plan.obstacles
                    .push(format!("{} is not in this manifest, and may be another project's", subject(replaced)));
            }
            plan.add(host, replaced)?;
        }
        plan.restorations.sort_by_key(|restoration| !restoration.replaced.app);
        Ok(plan)
    }

    fn add(&mut self, host: &Host, replaced: &ReplacedVersion) -> Result<(), Error> {
        if replaced.app {
            rollout::wait_for_earlier(host, &replaced.name)?;
        }
        let (versions, subject) = (host.versions(&host.own(&replaced.name))?, subject(replaced));
        let standing = Standing::of(replaced, &versions);
        if standing == Standing::Earlier {
            return Ok(());
        }
        let Some((current, serving)) = versions.first().zip(in_service(&versions)) else {
            self.objections.push(format!("{subject} was deleted after the last deployment, and stays deleted"));
            return Ok(());
        };
        if standing == Standing::Changed {
            self.objections.push(format!("{subject} was changed after the last deployment, and loses that change"));
        }
        if versions.iter().all(|version| version.revision != replaced.revision) {
            self.obstacles.push(format!("{subject} has not kept its version {}", replaced.version));
        } else if let Some(cause) = refusal(host, replaced, false)? {
            match refusal(host, replaced, true)? {
                Some(cause) => self.obstacles.push(format!("{subject}: {cause}")),
                None => self.objections.push(format!("{subject}: {cause}")),
            }
        }
        let (current_revision, serving_revision) = (current.revision, serving.revision);
        self.restorations.push(Restoration { replaced: replaced.clone(), current_revision, serving_revision });
        Ok(())
    }

    /// Returns the warnings of a rollback that may proceed.
    pub fn check(&self, force: bool) -> Result<Vec<String>, Error> {
        let refuse = |lines: &[String], remedy: &str| {
            let lines = Vec::from_iter(lines.iter().map(|line| one_line(line))).join("\n  ");
            Err(Error::Failed(format!("nothing was rolled back:\n  {lines}\n{remedy}")))
        };
        let others = self.other_changes.iter().map(|change| format!("the last deployment also {change}"));
        let mut objections: Vec<String> = others.chain(self.objections.iter().cloned()).collect();
        if !self.obstacles.is_empty() {
            return refuse(&self.obstacles, &format!("Remove the cause, or {DEPLOY_EARLIER}."));
        }
        if self.restorations.is_empty() {
            let cause = match (self.has_replaced, self.objections.is_empty()) {
                (true, true) => "the functions and apps already are as before the last deployment",
                (true, false) => "no function or app is left to restore",
                (false, _) => "the last deployment replaced no function or app",
            };
            objections.insert(0, cause.to_owned());
            return refuse(&objections, &format!("To go back further, {DEPLOY_EARLIER}."));
        }
        if !force && !objections.is_empty() {
            let remedy = format!(
                "`whisp rollback --force` restores the functions and apps all the same. To undo everything, {DEPLOY_EARLIER}."
            );
            return refuse(&objections, &remedy);
        }
        let released = self.restorations.iter().filter(|restoration| restoration.replaced.released);
        objections.extend(released.map(|it| format!("the effects of the release command of {} stay", it.subject())));
        Ok(objections.iter().map(|line| one_line(line)).collect())
    }
}

/// Why the host would refuse to restore `replaced`.
fn refusal(host: &Host, replaced: &ReplacedVersion, force: bool) -> Result<Option<String>, whisp_client::Error> {
    let route = host::route("rollbacks", &host.own(&replaced.name));
    match host.client.get(&route.query("version", format!("r{}", replaced.revision)).query("force", force)) {
        Ok(_) => Ok(None),
        Err(error) if matches!(error.status(), Some(400 | 403 | 404 | 409)) => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use protocol::deployment::DeploymentStamp;

    use super::*;

    fn version(revision: u64, writer: &str) -> VersionSummary {
        let deployment = (!writer.is_empty()).then(|| DeploymentStamp { id: writer.to_owned(), ..Default::default() });
        VersionSummary { revision, deployment, ..Default::default() }
    }

    #[test]
    fn only_a_version_that_no_deployment_explains_is_a_change() {
        let stable = |version| VersionSummary { stable: true, ..version };
        // The deployment `new` replaces revision 5, which `writer` has written.
        for (writer, versions, expected) in [
            ("old", vec![version(6, "new"), version(5, "old")], Standing::Deployed),
            ("old", vec![version(7, ""), version(6, "new")], Standing::Changed),
            ("old", vec![version(7, "other"), version(6, "new")], Standing::Changed),
            ("old", vec![version(6, "new"), stable(version(5, "old"))], Standing::Changed),
            ("old", vec![version(7, ""), stable(version(6, "new"))], Standing::Changed),
            ("old", vec![], Standing::Changed),
            ("old", vec![version(7, "old"), version(6, "new")], Standing::Earlier),
            ("", vec![version(5, "")], Standing::Earlier),
            ("", vec![version(7, ""), version(6, "new")], Standing::Changed),
        ] {
            let written_by = (!writer.is_empty()).then(|| writer.to_owned());
            let replaced =
                ReplacedVersion { revision: 5, written_by, replaced_by: "new".to_owned(), ..Default::default() };
            assert_eq!(Standing::of(&replaced, &versions), expected, "{versions:?}");
        }
    }
}
