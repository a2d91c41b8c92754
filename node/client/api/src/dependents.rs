//! Asks the host what depends on things that a command would delete, replace or take over, and acts on the answer.

use serde_json::json;
use whisp_public_api::bodies::dependents::{
    Change, Dependent, Dependents, DependentsQuery, Effect, Kind, MAX_CHANGES, Reason,
};

use crate::{Client, Error, Route, output, platform};

/// What depends on the things that one command changes.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The losses are first.
    dependents: Vec<Dependent>,
}

impl Findings {
    /// Finds nothing under the names of OpenWhisk's tools, or on OpenWhisk. A node that fails to answer counts as a loss.
    ///
    /// # Errors
    /// If the host is unreachable, or rejects the key.
    pub fn ask(client: &Client, namespace: &str, query: &DependentsQuery) -> Result<Self, Error> {
        let mut findings = Self::default();
        if platform::is_wsk() {
            return Ok(findings);
        }
        for changes in query.changes.chunks(MAX_CHANGES) {
            let part = DependentsQuery { project: query.project.clone(), changes: changes.to_vec() };
            let found = match client.post(&Route::new(["namespaces", namespace, "dependents"]), &part) {
                Ok(reply) => reply.json::<Dependents>().map(|answer| answer.dependents),
                Err(error) if error.lacks_route() => ask_previous_release(client, namespace, changes),
                Err(error) => Err(error),
            };
            match found {
                Ok(found) => found.into_iter().for_each(|dependent| findings.add(dependent)),
                Err(error) if matches!(error, Error::Unreachable(_)) || error.status() == Some(401) => {
                    return Err(error);
                }
                Err(error) => {
                    let text = format!("the host could not tell what depends on it: {error}");
                    let unchecked = Dependent::loss(changes[0].kind, &changes[0].name, Reason::Unchecked, text);
                    findings.add(unchecked.with_remedy("try again"));
                }
            }
        }
        Ok(findings)
    }

    /// Adds `dependent`, unless the takeover that it describes is known already.
    pub fn add(&mut self, dependent: Dependent) {
        let is_same_takeover = |known: &Dependent| {
            (known.reason, known.kind, &known.name) == (Reason::OtherProject, dependent.kind, &dependent.name)
        };
        if dependent.reason == Reason::OtherProject && self.dependents.iter().any(is_same_takeover) {
            return;
        }
        let position = self.dependents.partition_point(|known| known.loss || !dependent.loss);
        self.dependents.insert(position, dependent);
    }

    pub fn all(&self) -> &[Dependent] {
        &self.dependents
    }

    pub fn has_loss(&self) -> bool {
        self.dependents.iter().any(|dependent| dependent.loss)
    }

    /// Prints the result of a dry run.
    ///
    /// # Errors
    /// If stdout is closed.
    pub fn show(&self, force: bool) -> Result<(), Error> {
        for dependent in &self.dependents {
            let label = if dependent.loss { "loss" } else { "note" };
            output::line(&format!("{label}: {}", output::advice(describe(dependent))))?;
        }
        if self.has_loss() && !force { output::line("The command would be refused without --force.") } else { Ok(()) }
    }

    /// Warns of each finding. Call it before the first change.
    ///
    /// # Errors
    /// If there is a loss, unless `force` is set.
    pub fn enforce(&self, force: bool) -> Result<(), Error> {
        if force || !self.has_loss() {
            self.dependents.iter().for_each(output::warning);
            return Ok(());
        }
        self.dependents[1..].iter().for_each(|dependent| output::warning(describe(dependent)));
        let first = describe(&self.dependents[0]);
        Err(Error::Failed(format!("{first}. Nothing was changed; --force goes ahead anyway")))
    }
}

impl FromIterator<Dependent> for Findings {
    fn from_iter<I: IntoIterator<Item = Dependent>>(dependents: I) -> Self {
        let mut findings = Self::default();
        dependents.into_iter().for_each(|dependent| findings.add(dependent));
        findings
    }
}

fn describe(dependent: &Dependent) -> String {
    dependent.remedy.as_ref().map_or_else(|| dependent.to_string(), |remedy| format!("{dependent}; {remedy}"))
}

/// Whisp 0.7 can only count delayed calls. A host that cannot even do that is OpenWhisk, or will refuse the key anyway.
fn ask_previous_release(client: &Client, namespace: &str, changes: &[Change]) -> Result<Vec<Dependent>, Error> {
    let Some(removal) = changes.iter().find(|change| change.effect != Effect::Replace) else { return Ok(Vec::new()) };
    let all = Route::new(["namespaces", namespace, "delayed-calls"]).query("count", true);
    let count = |route: &Route| client.get(route).map(|body| body["activations"].as_u64().unwrap_or(0));
    let total = match count(&all) {
        Err(error) if error.lacks_route() => return Ok(Vec::new()),
        total => total?,
    };
    let text = "only delayed calls were checked, because the host runs an earlier release";
    let mut found = vec![Dependent::note(removal.kind, &removal.name, Reason::Unchecked, text)];
    for Change { kind, name, effect, .. } in changes {
        if total > 0
            && (*kind, *effect) == (Kind::Action, Effect::Delete)
            && let calls @ 1.. = count(&all.clone().query("name", name))?
        {
            found.push(Dependent::delayed_calls(*kind, name, name, calls));
        }
    }
    Ok(found)
}

// The flags of a single command that deletes or replaces.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Safeguard {
    /// Show what depends on it, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Go ahead even if work or data would be lost
    #[arg(long)]
    pub force: bool,
}

impl Safeguard {
    /// Whether the command may make its `changes`, which `action` describes, such as `delete app shop`. False after a dry
    /// run, whose result is printed.
    ///
    /// # Errors
    /// As [`Findings::ask`] and [`Findings::enforce`].
    pub fn permits(self, client: &Client, namespace: &str, changes: Vec<Change>, action: &str) -> Result<bool, Error> {
        self.permits_with(&Findings::ask(client, namespace, &DependentsQuery { project: None, changes })?, action)
    }

    /// Like [`Self::permits`], for findings that the caller has.
    pub fn permits_with(self, findings: &Findings, action: &str) -> Result<bool, Error> {
        self.decide(findings, action, false)
    }

    /// Like [`Self::permits_with`], but a dry run prints JSON if `json` is set.
    pub fn decide(self, findings: &Findings, action: &str, json: bool) -> Result<bool, Error> {
        if !self.dry_run {
            findings.enforce(self.force)?;
        } else if json {
            output::json(&json!({ "dependents": findings.all() }))?;
        } else {
            output::line(&format!("would {}", output::clean(action)))?;
            findings.show(self.force)?;
        }
        Ok(!self.dry_run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_is_refused_and_force_overrides_it() {
        let note = Dependent::note(Kind::Action, "a", Reason::References, "the rule r refers to it");
        let mut findings = Findings::from_iter([note]);
        assert!(findings.enforce(false).is_ok());

        findings.add(Dependent::delayed_calls(Kind::Action, "a", "a", 2));
        let refusal = findings.enforce(false).unwrap_err();
        assert!(refusal.to_string().starts_with("action a: 2 delayed calls would fail"), "{refusal}");
        assert_eq!(refusal.exit_code(), 1);
        assert!(findings.enforce(true).is_ok());
    }
}
