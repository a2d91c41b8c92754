//! `whisp export`: writes a namespace as a project, and fails if the project would lack something.
//!
//! | Module | Job |
//! | --- | --- |
//! | `actions`, `apps`, `triggers` | Turn entities into sections of the manifest |
//! | `values` | Writes inputs and annotations so that they read back unchanged |
//! | `leftovers` | Finds what the namespace holds besides entities |
//! | `omissions` | Refuses what the user has not accepted to lose |
//! | `folder` | Names and creates the files |

mod actions;
mod apps;
mod folder;
mod leftovers;
mod omissions;
mod schedules;
mod triggers;
mod values;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use protocol::EntityName;
use serde_json::{Value, json};
use whisp_client::{Connection, Name, Route, output, platform};

use self::{folder::Folder, leftovers::Named, omissions::Omission};
use crate::{
    EntityKind, Error,
    host::{self, Host, Lookup, Parameter, Stored},
    manifest::escape,
    marker::SWAGGER_MARKER,
    problem::one_line,
    project::{DEFAULT_PACKAGE, Id},
    swagger,
    yaml::write::Mapping,
};

/// The sections of a package, in the order in which they are written.
const SECTIONS: [(EntityKind, &str); 5] = [
    (EntityKind::Binding, "dependencies"),
    (EntityKind::Action, "actions"),
    (EntityKind::Sequence, "sequences"),
    (EntityKind::Trigger, "triggers"),
    (EntityKind::Rule, "rules"),
];

/// The arguments of `whisp export`.
#[derive(clap::Args)]
pub struct ExportArguments {
    /// Directory to write the project to; it must be new or empty
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Export although the project cannot hold these things, separated by commas
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    omit: Vec<Omission>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(ExportArguments { directory, omit, connection }: ExportArguments) -> Result<(), Error> {
    let host = Host::open(&connection)?;
    let mut exporter = Exporter {
        host: &host,
        folder: Folder::create(&directory)?,
        packages: BTreeMap::new(),
        bindings: BTreeMap::new(),
        counts: BTreeMap::new(),
        omitted: BTreeSet::new(),
        variables: BTreeSet::new(),
        named: Named::default(),
        projects: BTreeSet::new(),
        omissions: Vec::new(),
        warnings: Vec::new(),
    };
    if let Err(error) = exporter.export(&omit) {
        exporter.folder.discard();
        return Err(error);
    }
    let Exporter { counts, variables, warnings, .. } = exporter;
    warnings.iter().for_each(output::warning);
    if connection.json {
        let (namespace, directory) = (&host.namespace, directory.to_string_lossy());
        return Ok(output::json(&json!({
            "namespace": namespace, "directory": directory, "exported": counts, "variables": variables, "warnings": warnings,
        }))?);
    }
    let counts: Vec<String> = counts.iter().map(|(kind, count)| output::counted(*count, &kind.to_string())).collect();
    let counts = if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") };
    output::ok(one_line(&format!("exported {counts} from namespace {} to {}", host.namespace, directory.display())))?;
    Ok(output::line("The files can hold secrets. Replace those with variables before you commit the project.")?)
}

struct Exporter<'a> {
    host: &'a Host,
    folder: Folder,
    packages: BTreeMap<String, Package>,
    /// By package of the namespace, its bindings with the keys of the parameters that they set.
    bindings: BTreeMap<String, Vec<(String, BTreeSet<String>)>>,
    counts: BTreeMap<EntityKind, usize>,
    /// Entities that were left out, and that others therefore cannot refer to.
    omitted: BTreeSet<Id>,
    /// The variables that stand for values which the host did not reveal.
    variables: BTreeSet<String>,
    named: Named,
    /// The projects that have deployed the entities.
    projects: BTreeSet<String>,
    omissions: Vec<(Omission, String)>,
    /// They include the omissions.
    warnings: Vec<String>,
}

#[derive(Default)]
struct Package {
    settings: Mapping,
    apps: Mapping,
    sections: BTreeMap<EntityKind, Mapping>,
}

impl Exporter<'_> {
    fn export(&mut self, accepted: &[Omission]) -> Result<(), Error> {
        self.packages()?;
        self.actions()?;
        self.triggers()?;
        self.rules()?;
        let swagger_files = self.apis()?;
        let mut project_name = self.host.namespace.clone();
        if !platform::is_wsk() {
            for (kind, text) in leftovers::find(self.host, &self.named)? {
                self.lose(kind, text);
            }
            omissions::check(&self.omissions, accepted)?;
            // Under another name, deploying the export here would take the entities away from their project.
            project_name = self.projects.pop_first().filter(|_| self.projects.is_empty()).unwrap_or(project_name);
        }

        let (mut project, mut packages, mut manifest) = (Mapping::default(), Mapping::default(), Mapping::default());
        for (name, Package { mut settings, apps, mut sections }) in std::mem::take(&mut self.packages) {
            settings.section("apps", apps);
            for (kind, key) in SECTIONS {
                settings.section(key, sections.remove(&kind).unwrap_or_default());
            }
            packages.nest(&name, settings);
        }
        project.set("name", escape(&project_name));
        match swagger_files.as_slice() {
            [] => {}
            // wskdeploy takes only this form.
            [only] => project.set("config", only.as_str()),
            all => project.set("config", all),
        }
        project.nest("packages", packages);
        manifest.nest("project", project);
        let comments: String =
            self.warnings.iter().map(|warning| format!("# Warning: {}\n", one_line(warning))).collect();
        self.folder.write("manifest.yaml", (comments + &manifest.to_yaml()).as_bytes())
    }

    fn packages(&mut self) -> Result<(), Error> {
        for name in self.host.list("packages")?.into_keys() {
            let Some(stored) = self.fetch(EntityKind::Package, &name)? else { continue };
            let mut settings = Mapping::default();
            let Some(provider) = stored.provider() else {
                if stored.publish {
                    settings.set("public", true);
                }
                self.describe(&mut settings, &format!("package {name}"), &stored, &[]);
                self.packages.entry(name).or_default().settings = settings;
                *self.counts.entry(EntityKind::Package).or_default() += 1;
                continue;
            };
            let namespace = if provider.namespace == self.host.namespace { "_" } else { provider.namespace.as_str() };
            settings.set("location", escape(&format!("/{namespace}/{}", provider.entity)));
            self.note_foreign(&format!("binding {name}"), &provider);
            let mut inherited = self.host.get_brief("packages", &provider)?.found().unwrap_or_default();
            if self.host.shows_own_parameters {
                self.remove_own(&mut inherited.parameters, host::route("packages", &self.host.own(&name)))?;
            }
            self.describe(&mut settings, &format!("binding {name}"), &stored, &inherited.parameters);
            if provider.namespace == self.host.namespace {
                let own = stored.parameters.iter().filter(|parameter| !inherited.parameters.contains(parameter));
                let keys = own.map(|parameter| parameter.key.clone()).collect();
                self.bindings.entry(provider.entity).or_default().push((name.clone(), keys));
            }
            self.add(EntityKind::Binding, DEFAULT_PACKAGE, &name, settings);
        }
        Ok(())
    }

    /// Writes each API as a Swagger file, which unlike a manifest's `apis` can hold its policies. Returns their paths.
    fn apis(&mut self) -> Result<Vec<String>, Error> {
        let apis = match self.host.apis() {
            Err(error) if error.status().is_some_and(|status| status != 503) => {
                self.lose(Omission::Apis, format!("APIs were left out: {error}"));
                return Ok(Vec::new());
            }
            apis => apis?,
        };
        let mut files = Vec::new();
        for (base_path, api) in apis {
            if self.omits_purged(EntityKind::Api, &base_path, &api.purged_namespaces) {
                continue;
            }
            let Value::Object(mut members) = api.document else {
                self.lose(Omission::Apis, "an API was left out: the host returned no document for it".to_owned());
                continue;
            };
            members.remove(SWAGGER_MARKER);
            self.named.apis.insert(base_path.clone());
            // Otherwise `leftovers` asks whether there are any.
            if members.contains_key("securityDefinitions") && (platform::is_wsk() || !self.host.has_whisp_gateway()?) {
                self.warnings.push(format!("API {base_path}: its policies are exported, but not its API keys"));
            }
            let mut document = Value::Object(members);
            swagger::retarget(&mut document, &self.host.namespace, "_", "");
            let file = self.folder.unique_path(&["apis", base_path.trim_matches('/')], ".json");
            self.folder.write(&file, format!("{document:#}\n").as_bytes())?;
            files.push(file);
            *self.counts.entry(EntityKind::Api).or_default() += 1;
        }
        Ok(files)
    }

    /// Reads a listed entity in full, or reports why it is left out.
    fn fetch(&mut self, kind: EntityKind, name: &str) -> Result<Option<Stored>, Error> {
        let is_reserved = kind == EntityKind::Package && name == DEFAULT_PACKAGE;
        let parts = if kind == EntityKind::Action { 2 } else { 1 };
        if is_reserved || name.splitn(parts, '/').any(|part| EntityName::new(part).is_err()) {
            self.omit(kind, name, "its name is not valid");
            return Ok(None);
        }
        let stored = self.host.get(&host::route(kind.collection(), &self.host.own(name)))?.found();
        if stored.is_none() {
            let binding = if kind == EntityKind::Package { ", or is a binding whose package is gone" } else { "" };
            self.omit(kind, name, &format!("it cannot be read{binding}"));
        }
        stored.iter().try_for_each(|stored| self.check_not_hidden(stored))?;
        Ok(stored.filter(|stored| !self.omits_purged(kind, name, &stored.purged_namespaces)))
    }

    /// Leaves the entity out if it has `purged_namespaces`, and returns whether it did.
    fn omits_purged(&mut self, kind: EntityKind, name: &str, purged_namespaces: &[String]) -> bool {
        host::check_not_purged(purged_namespaces)
            .inspect_err(|cause| self.omit(kind, name, &cause.to_string()))
            .is_err()
    }

    /// Deploying the placeholders that a key below deployer sees would overwrite the real values.
    fn check_not_hidden(&self, stored: &Stored) -> Result<(), Error> {
        if stored.parameters.iter().chain(&stored.annotations).any(|entry| entry.json() == host::HIDDEN) {
            // The text may be a real value. This route needs the same role as values do.
            let probe = Route::new(["namespaces", "_", "dead-letters"]).query("count", true);
            if let Some(refusal) = self.host.client.get(&probe).err().filter(|error| error.status() == Some(403)) {
                return Err(refusal.context("cannot export the values of parameters").into());
            }
        }
        Ok(())
    }

    fn omit(&mut self, kind: EntityKind, name: &str, reason: &str) {
        self.omitted.insert((kind.collection(), name.to_owned()));
        self.lose(Omission::Entities, format!("{kind} {name} was left out: {reason}"));
    }

    fn lose(&mut self, kind: Omission, text: String) {
        self.warnings.push(text.clone());
        self.omissions.push((kind, text));
    }

    /// Removes from `inherited` what the action or binding at `route` sets itself, even to the same value.
    fn remove_own(&self, inherited: &mut Vec<Parameter>, route: Route) -> Result<(), Error> {
        if !inherited.is_empty() {
            let own: Stored = self.host.client.get_as(&route.query("inherited", false))?;
            inherited.retain(|it| own.parameters.iter().all(|own| own.key != it.key));
        }
        Ok(())
    }

    fn add(&mut self, kind: EntityKind, package: &str, name: &str, entity: Mapping) {
        self.packages.entry(package.to_owned()).or_default().sections.entry(kind).or_default().nest(name, entity);
        *self.counts.entry(kind).or_default() += 1;
    }

    /// Whether a reference to `target` would make the project invalid.
    fn is_missing(&self, collection: &'static str, target: &Name) -> Result<bool, Error> {
        Ok(self.is_omitted(collection, target)
            || matches!(self.host.get_brief(collection, target)?, Lookup::Missing | Lookup::OtherKind))
    }

    fn is_omitted(&self, collection: &'static str, target: &Name) -> bool {
        target.namespace == self.host.namespace && self.omitted.contains(&(collection, target.relative()))
    }

    /// How an entity in `package` refers to `target`, in whatever namespace the project is deployed.
    fn reference(&mut self, owner: &str, package: &str, target: &Name) -> String {
        self.note_foreign(owner, target);
        escape(&match target.package.as_deref().unwrap_or(DEFAULT_PACKAGE) {
            _ if target.namespace != self.host.namespace => target.to_string(),
            other if other == package => target.entity.clone(),
            other => format!("{other}/{}", target.entity),
        })
    }

    fn note_foreign(&mut self, owner: &str, target: &Name) {
        if target.namespace != self.host.namespace && target.namespace != "whisk.system" {
            self.warnings
                .push(format!("{owner} uses {target}, which belongs to another namespace and is not exported"));
        }
    }
}
