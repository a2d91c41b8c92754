//! The stage of a deployment, and the check that keeps it from any other cluster.

use std::collections::BTreeSet;

use whisp_client::{
    Connection, contexts,
    destination::{ApiHosts, Destination},
};

use crate::{Error, Problem, problem::Location};

/// What `--stage` and the manifest's `stages` amount to.
#[derive(Default)]
pub(crate) enum StageChoice {
    /// The manifest has no stages.
    #[default]
    Unstaged,
    Chosen(Stage),
    /// No valid stage was chosen, so only a local `whisp dev` may run the project.
    Refused(Vec<Problem>),
}

pub(crate) struct Stage {
    pub name: String,
    pub at: Location,
    pub context: String,
    /// Without them, only the context identifies the cluster.
    pub hosts: Option<ApiHosts>,
    /// The apps whose `hosts` it sets.
    pub renamed_apps: BTreeSet<String>,
    pub others: Vec<OtherStage>,
}

/// What the manifest says about the cluster of a stage that is not chosen.
pub(crate) struct OtherStage {
    pub name: String,
    pub context: String,
    pub hosts: Option<ApiHosts>,
    pub renamed_apps: BTreeSet<String>,
}

/// The `declared` hosts of a stage, or else those of its `context` on this machine.
fn known_hosts(declared: Option<&ApiHosts>, context: &str) -> Result<Option<ApiHosts>, whisp_client::Error> {
    if declared.is_some() || !contexts::is_valid_name(context) {
        return Ok(declared.cloned());
    }
    Ok(contexts::find(context)?.as_ref().map(Destination::of_file).transpose()?.map(|saved| saved.hosts))
}

impl StageChoice {
    /// `connection` with the stage's context, if this machine has it. It sends no request.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn select(&self, connection: &Connection) -> Result<Connection, Error> {
        let mut selected = connection.clone();
        let Some(stage) = self.stage()? else { return Ok(selected) };
        contexts::hints::note_stage(&stage.name);
        if contexts::find(&stage.context)?.is_some() {
            contexts::hints::note_context(&stage.context);
            selected.context_of_stage = Some(stage.context.clone());
        }
        self.check(&Destination::of(&selected)?)?;
        Ok(selected)
    }

    /// # Errors
    /// If a stage must be chosen, or `actual` is not the stage's cluster.
    pub fn check(&self, actual: &Destination) -> Result<(), Error> {
        let Some(stage) = self.stage()? else { return Ok(()) };
        let saved = contexts::find(&stage.context)?.as_ref().map(Destination::of_file).transpose()?;
        match stage.mismatch(actual, saved.as_ref()) {
            Some(cause) => Err(Error::invalid(vec![stage.at.problem(format!("the stage `{}` {cause}", stage.name))])),
            None => Ok(()),
        }
    }

    fn stage(&self) -> Result<Option<&Stage>, Error> {
        match self {
            Self::Unstaged => Ok(None),
            Self::Chosen(stage) => Ok(Some(stage)),
            Self::Refused(problems) => Err(Error::invalid(problems.clone())),
        }
    }
}

impl Stage {
    /// The other stages that are known to be on the same cluster.
    pub fn neighbours(&self) -> Result<Vec<&OtherStage>, whisp_client::Error> {
        let mut found = Vec::new();
        let Some(own) = known_hosts(self.hosts.as_ref(), &self.context)? else { return Ok(found) };
        for other in &self.others {
            if known_hosts(other.hosts.as_ref(), &other.context)?.is_some_and(|hosts| own.overlaps(&hosts)) {
                found.push(other);
            }
        }
        Ok(found)
    }

    /// Why `actual` is refused. `saved` is the destination of the stage's context.
    fn mismatch(&self, actual: &Destination, saved: Option<&Destination>) -> Option<String> {
        let context = &self.context;
        let Some(expected) = self.hosts.as_ref().or(saved.map(|saved| &saved.hosts)) else {
            return Some(format!(
                "needs the context `{context}`; run `whisp context add {context} --apihost URL --auth KEY`, \
                 or for CI give the stage an `apihost`"
            ));
        };
        if !expected.includes(&actual.hosts) {
            let source = actual.source.as_ref().map(|source| format!(" (from {source})")).unwrap_or_default();
            let next_step = match saved {
                Some(_) => "correct or remove that setting".to_owned(),
                None => format!(
                    "run `whisp context add {context} --apihost {expected} --auth KEY`, or set WHISP_APIHOST and WHISP_AUTH"
                ),
            };
            return Some(format!("is for {expected}, but the host is {}{source}; {next_step}", actual.hosts));
        }
        // Another key may be that of another stage on the same cluster.
        let has_other_key = self.hosts.is_none() && saved.is_some_and(|saved| saved.key != actual.key);
        has_other_key.then(|| {
            format!(
                "takes only the key of the context `{context}`; to allow others, give it an `apihost` and a `namespace`"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn destination(host: &str, key: &str) -> Destination {
        Destination { hosts: ApiHosts::parse(host).unwrap(), source: None, key: Some(key.to_owned()) }
    }

    fn stage(host: Option<&str>) -> Stage {
        let hosts = host.map(|host| ApiHosts::parse(host).unwrap());
        Stage {
            name: "live".to_owned(),
            at: Location::whole("m"),
            context: "live".to_owned(),
            hosts,
            renamed_apps: BTreeSet::new(),
            others: Vec::new(),
        }
    }

    #[test]
    fn the_host_of_the_manifest_overrules_the_context() {
        let (stage, wrong) = (stage(Some("a.test")), destination("b.test", "1"));
        for saved in [None, Some(&wrong)] {
            assert_eq!(stage.mismatch(&destination("a.test", "2"), saved), None);
            assert!(stage.mismatch(&wrong, saved).unwrap().starts_with("is for https://a.test, but"));
        }
    }

    #[test]
    fn a_stage_without_a_host_takes_only_its_context() {
        let (stage, saved) = (stage(None), destination("a.test", "1"));
        assert_eq!(stage.mismatch(&saved, Some(&saved)), None);
        assert!(stage.mismatch(&saved, None).unwrap().starts_with("needs the context"));
        assert!(stage.mismatch(&destination("b.test", "1"), Some(&saved)).unwrap().starts_with("is for"));
        assert!(stage.mismatch(&destination("a.test", "2"), Some(&saved)).unwrap().starts_with("takes only the key"));
    }
}
