//! `stages`: chooses one, and reads its cluster. `overrides` applies its values.

use std::collections::BTreeSet;

use whisp_client::{
    contexts::{NAME_RULE, is_valid_name},
    destination::ApiHosts,
};

use super::{Reader, fields::Fields, keys::STAGE_KEYS, overrides::Entities};
use crate::{
    problem::{Location, suggestion},
    project::{DEFAULT_PACKAGE, in_package},
    stage::{OtherStage, Stage, StageChoice},
    yaml::{Entry, Node},
};

type Declared<'n> = (&'n Entry, Fields<'n>);

impl Reader<'_> {
    /// Sets the project's stage. Returns the sections of the chosen one, which take the place of a `deployment` file.
    pub(super) fn stages<'n>(
        &mut self,
        top: &Fields<'n>,
        project: &Fields<'n>,
        deployment: Option<&Node>,
    ) -> Option<Entities<'n>> {
        let earlier = self.reading.problems.len();
        if let (Some(top), Some(_)) = (top.entry("stages"), project.entry("stages")) {
            self.error(&top.at, "`stages` is also under `project`; keep one of the two");
        }
        let entries = self.entries(project.get("stages").or(top.get("stages")), "`stages`");
        let stages: Vec<Declared<'n>> = entries.iter().map(|entry| (entry, self.stage_fields(entry))).collect();
        self.report_shared_hosts(&stages);
        let chosen = self.chosen_stage(&stages);
        if let Some((entry, fields)) = chosen {
            self.reading.project.stage = StageChoice::Chosen(self.stage(entry, fields, &stages));
            if let Some(deployment) = deployment {
                let message = "a deployment file cannot be combined with --stage; move its values into `stages`";
                self.error(&Location::whole(&deployment.at.file), message);
            }
        }
        if self.reading.problems.len() > earlier {
            self.reading.project.stage = StageChoice::Refused(self.reading.problems.clone());
        }
        chosen.map(|(entry, fields)| self.stage_project(&entry.at, fields))
    }

    fn stage_fields<'n>(&mut self, entry: &'n Entry) -> Fields<'n> {
        let fields = self.fields(Some(&entry.value), "a stage", STAGE_KEYS);
        if !is_valid_name(&entry.key) {
            self.error(&entry.at, format!("a stage's name has {NAME_RULE}"));
        }
        fields
    }

    fn chosen_stage<'s, 'n>(&mut self, stages: &'s [Declared<'n>]) -> Option<&'s Declared<'n>> {
        let names: Vec<&str> = stages.iter().map(|(entry, _)| entry.key.as_str()).collect();
        let Some(name) = self.context.stage else {
            let message = format!("the project has stages; choose one with --stage: {}", names.join(", "));
            let at = Location::whole(&stages.first()?.0.at.file);
            self.reading.project.stage = StageChoice::Refused(vec![at.problem(message)]);
            return None;
        };
        let chosen = stages.iter().find(|(entry, _)| entry.key == name);
        if chosen.is_none() {
            let next_step = match suggestion(name, names.iter().copied()) {
                _ if names.is_empty() => "; declare it under `stages`".to_owned(),
                similar if similar.is_empty() => format!("; choose one of: {}", names.join(", ")),
                similar => similar,
            };
            self.error(&Location::whole("--stage"), format!("the manifest has no stage `{name}`{next_step}"));
        }
        chosen
    }

    fn stage(&mut self, entry: &Entry, fields: &Fields<'_>, all: &[Declared<'_>]) -> Stage {
        // An empty value, as from a template, must not turn a check off.
        let written = |key: &str| fields.entry(key).map(|entry| &entry.value);
        let expected = "a URL such as `https://fn.example.com`, or several with commas";
        let hosts = self.parsed(written("apihost"), expected, |text| ApiHosts::parse(text).ok());
        let context = self.parsed(written("context"), NAME_RULE, |text| is_valid_name(text).then(|| text.to_owned()));
        self.parsed(written("namespace"), "the name of a namespace", |text| {
            (!matches!(text.trim_start_matches('/'), "" | "_")).then_some(())
        });
        let name = entry.key.clone();
        let others = all.iter().filter(|(other, _)| other.key != name).map(|other| self.other_stage(other)).collect();
        let (context, renamed_apps) = (context.unwrap_or_else(|| name.clone()), renamed_apps(fields));
        Stage { context, name, at: entry.at.clone(), hosts, renamed_apps, others }
    }

    fn other_stage(&mut self, (entry, fields): &Declared<'_>) -> OtherStage {
        let context = self.known_text(fields, "context").unwrap_or_else(|| entry.key.clone());
        OtherStage {
            name: entry.key.clone(),
            context,
            hosts: self.known_hosts(fields),
            renamed_apps: renamed_apps(fields),
        }
    }

    /// On a shared cluster, only the namespace tells one stage's key from another's.
    fn report_shared_hosts(&mut self, stages: &[Declared<'_>]) {
        let hosts: Vec<Option<ApiHosts>> = stages.iter().map(|(_, fields)| self.known_hosts(fields)).collect();
        let known = || stages.iter().zip(&hosts).filter_map(|(stage, hosts)| Some((stage, hosts.as_ref()?)));
        for ((entry, _), own) in known().filter(|((_, fields), _)| fields.get("namespace").is_none()) {
            let shared = known().find(|((other, _), hosts)| other.key != entry.key && own.overlaps(hosts));
            if let Some(((other, _), _)) = shared {
                self.error(&entry.at, format!("this stage shares its host with `{}`; add its `namespace`", other.key));
            }
        }
    }

    fn known_hosts(&mut self, fields: &Fields<'_>) -> Option<ApiHosts> {
        ApiHosts::parse(&self.known_text(fields, "apihost")?).ok()
    }

    /// Reports nothing, because only the variables of the chosen stage need to be set.
    fn known_text(&mut self, fields: &Fields<'_>, key: &str) -> Option<String> {
        self.expand(fields.get(key)?.text()?).ok()?.as_str().map(str::to_owned)
    }
}

/// The apps whose `hosts` a stage sets. It reports nothing, because a stage's values are checked when it is chosen.
fn renamed_apps(stage: &Fields<'_>) -> BTreeSet<String> {
    let packages = stage.get("packages").into_iter().flat_map(Node::entries);
    let packages = packages.map(|package| (package.key.as_str(), package.value.member("apps")));
    let mut names = BTreeSet::new();
    for (package, apps) in packages.chain([(DEFAULT_PACKAGE, stage.get("apps"))]) {
        let renamed = apps.into_iter().flat_map(Node::entries).filter(|app| app.value.member("hosts").is_some());
        names.extend(renamed.map(|app| in_package(package, &app.key)));
    }
    names
}
