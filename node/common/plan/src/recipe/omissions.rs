//! What a project declares for other platforms and tools, and its app would run without. A client refuses to deploy it.

mod gunicorn;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use protocol::app::{Form, processes::RELEASE};
use serde_json::Value;

use crate::{
    BuildPlan, FileTree, PlanSettings, procfile, providers::javascript::wrangler, secret_files::IGNORE_FILE,
    version_files,
};

const APP_JSON: &str = "app.json";
const SOURCE_EXTENSIONS: [&str; 14] =
    ["py", "js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "go", "rs", "java", "rb", "php"];
const SET_BY_WHISP: [&str; 4] = ["PORT", "NODE_ENV", "PATH", "HOME"];
/// The keys of a Worker's configuration that list bindings.
const BINDINGS: [&str; 9] = [
    "/kv_namespaces",
    "/d1_databases",
    "/r2_buckets",
    "/durable_objects/bindings",
    "/queues/producers",
    "/services",
    "/hyperdrive",
    "/vectorize",
    "/ai",
];

#[derive(Debug, Clone)]
pub struct Omission {
    pub unless: Cure,
    /// The cause and the next step.
    pub message: String,
}

/// What ends an omission without a change to the project's files or the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cure {
    Nothing,
    /// The app has this variable or secret.
    Variable(String),
    /// The app has a schedule.
    Schedule,
    /// The app exists, and the declaration concerns only its creation.
    Existence,
}

/// A project, and the plan of its app.
pub struct Declarations<'a> {
    /// With the files that are not uploaded.
    pub project: &'a FileTree,
    pub plan: &'a BuildPlan,
    pub settings: &'a PlanSettings,
    /// Whether the author has said that a file is meant only for another host.
    pub is_excluded: &'a dyn Fn(&str) -> bool,
}

impl Declarations<'_> {
    /// Those of an app that is built from the project's source.
    pub fn omissions(&self) -> Vec<Omission> {
        let of_plan = self.plan.deviations.iter().cloned().map(Omission::always);
        let mut all: Vec<Omission> = of_plan.chain(self.of_procfile()).collect();
        if self.plan.form() != Some(Form::Static) || self.plan.needs_build() {
            all.extend([self.of_app_json(), self.of_mise(), self.of_wrangler()].concat());
            all.extend(gunicorn::omission(self));
        }
        all
    }

    /// Those of an app that is built from the project's Dockerfile, which decides its tools and its server.
    pub fn omissions_of_image(&self) -> Vec<Omission> {
        self.of_procfile().into_iter().chain(self.of_app_json()).collect()
    }

    /// A worker is left to the warnings, because it begins at 0 and cannot be scaled if it is missing.
    fn of_procfile(&self) -> Option<Omission> {
        if (self.is_excluded)(procfile::FILE) {
            return None;
        }
        if procfile::procfile_declares(self.project, RELEASE) && !self.decides_release() {
            let remedy = match self.plan.form() {
                Some(Form::Static) => "move it to the site's build",
                _ => "give it with --release",
            };
            let message = format!("the Procfile's `release` line would not run; {remedy}, or add --no-release");
            return Some(Omission::always(message));
        }
        procfile::lost_line(self.project, self.settings).map(Omission::always)
    }

    fn decides_release(&self) -> bool {
        self.settings.no_release || self.has_process(RELEASE)
    }

    fn has_process(&self, name: &str) -> bool {
        self.plan.processes.iter().any(|process| process.name == name)
    }

    /// Heroku's and Dokku's.
    fn of_app_json(&self) -> Vec<Omission> {
        let text = self.project.read(APP_JSON).filter(|_| !(self.is_excluded)(APP_JSON));
        let document = text.and_then(|text| serde_json::from_str::<Value>(&text).ok()).unwrap_or_default();
        let otherwise = exclusion(APP_JSON);
        let is_needed = |it: &Value| it["required"] != false || !it["value"].is_null() || !it["generator"].is_null();
        let variables = members(&document["env"]).filter(|(_, entry)| is_needed(entry)).map(|(name, _)| name);
        let mut all = self.of_variables(APP_JSON, variables, &otherwise);

        let scripts = [
            ("/scripts/postdeploy", Cure::Existence),
            ("/scripts/dokku/predeploy", Cure::Nothing),
            ("/scripts/dokku/postdeploy", Cure::Nothing),
        ];
        for (pointer, unless) in scripts {
            if document.pointer(pointer).is_some_and(|script| script != "") && !self.decides_release() {
                let key = pointer[1..].replace('/', ".");
                let message = format!("`{key}` in {APP_JSON} would not run; give it with --release. {otherwise}");
                all.push(Omission { unless, message });
            }
        }
        for (name, _) in members(&document["formation"]).filter(|(_, it)| it["quantity"].as_u64() > Some(0)) {
            if name != RELEASE && self.has_process(name) {
                let message = format!(
                    "`formation` in {APP_JSON} starts `{name}`, but workers begin at 0; write `{APP_JSON}` in \
                     {IGNORE_FILE}, and start it with `whisp app scale` after the deployment"
                );
                all.push(Omission { unless: Cure::Existence, message });
            }
        }
        all.extend(document["cron"].get(0).map(|_| Omission::of_crons("`cron`", APP_JSON)));
        all
    }

    fn of_mise(&self) -> Vec<Omission> {
        // Excluding the file would also drop its versions.
        let otherwise = "If it is only for this machine, move it to mise.local.toml";
        let of_file = |file: &str| {
            let document = self.project.toml(file).ok().flatten().unwrap_or_default();
            let set = members(&document["env"]).filter(|(name, value)| *name != "_" && **value != false);
            self.of_variables(file, set.map(|(name, _)| name), otherwise)
        };
        let files =
            version_files::FILES.into_iter().filter(|file| file.ends_with(".toml") && !(self.is_excluded)(file));
        files.flat_map(of_file).collect()
    }

    fn of_wrangler(&self) -> Vec<Omission> {
        let found = wrangler::configuration(self.project).ok().flatten();
        let applies = |file: &str| self.plan.form() == Some(Form::Fetch) && !(self.is_excluded)(file);
        let Some((file, document)) = found.filter(|(file, _)| applies(file)) else { return Vec::new() };
        let otherwise = exclusion(file);
        let mut all = self.of_variables(file, members(&document["vars"]).map(|(name, _)| name), &otherwise);
        let lists = BINDINGS.iter().filter_map(|pointer| document.pointer(pointer));
        let bindings = lists.flat_map(|list| list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice));
        for name in self.used(bindings.filter_map(|it| it["binding"].as_str().or(it["name"].as_str()))) {
            let message = format!(
                "the code uses the binding {name} of {file}, but Whisp has no bindings; use Whisp's state store or a \
                 server instead. {otherwise}"
            );
            all.push(Omission { unless: Cure::Variable(name.to_owned()), message });
        }
        if document["triggers"]["crons"].get(0).is_some() && !self.used(["scheduled"].into_iter()).is_empty() {
            all.push(Omission::of_crons("`triggers.crons`", file));
        }
        all
    }

    fn of_variables<'n>(&self, file: &str, names: impl Iterator<Item = &'n str>, otherwise: &str) -> Vec<Omission> {
        let is_supplied = |name: &str| SET_BY_WHISP.contains(&name) || self.plan.run_env.contains_key(name);
        let omission = |name: &str| Omission {
            unless: Cure::Variable(name.to_owned()),
            message: format!(
                "the app reads {name}, but Whisp does not apply the variables of {file}; set it with --env or \
                 --secret. {otherwise}"
            ),
        };
        self.used(names.filter(|name| !is_supplied(name))).into_iter().map(omission).collect()
    }

    /// Those of `names` that the code or a command mentions.
    fn used<'n>(&self, names: impl Iterator<Item = &'n str>) -> Vec<&'n str> {
        let mut names: Vec<&str> = names.collect();
        if !names.is_empty() {
            let sources = self.project.sources(&SOURCE_EXTENSIONS);
            // Wrangler generates a declaration of every name.
            let code = sources.iter().filter(|(path, _)| !path.ends_with(".d.ts")).map(|(_, text)| text.as_str());
            let texts = code.chain(self.plan.commands());
            let words: BTreeSet<&str> =
                texts.flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '_')).collect();
            names.retain(|name| words.contains(name));
        }
        names
    }
}

impl Omission {
    fn always(message: String) -> Self {
        Self { unless: Cure::Nothing, message }
    }

    fn of_crons(key: &str, file: &str) -> Self {
        let message = format!(
            "the jobs of {key} in {file} would never run; declare them as the app's `schedules` in a manifest, or write \
             `{file}` in {IGNORE_FILE} and add them with `whisp app schedule set`"
        );
        Self { unless: Cure::Schedule, message }
    }
}

fn exclusion(file: &str) -> String {
    format!("If the app does not need it, write `{file}` in {IGNORE_FILE}")
}

fn members(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}
