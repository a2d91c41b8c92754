//! The flags that say how one version of an app is built and run. The next version keeps them unless they are dropped.
//!
//! `recorded` stores them with a version and reads them back, `inferred` derives them for a version without a record,
//! and `choice` has the flags that drop them.

mod choice;
mod inferred;
mod recorded;
#[cfg(test)]
mod tests;

use std::fmt;

use protocol::app::processes::RELEASE;
use serde_json::{Value, json};
use whisp_client::image::ImageSource;
use whisp_plan::{FileTree, paths::INDEX, procfile_declares, shell};

pub(crate) use self::recorded::ANNOTATION;
pub(super) use self::{
    choice::OmissionFlags,
    recorded::{of_version, record},
};
use crate::{
    bundle::{AppSource, TEMPORARY_DATA},
    manifest::as_text,
};

/// Every such flag of `whisp app deploy`. A test lists all others.
#[rustfmt::skip]
static TABLE: [Definition; 22] = [
    Definition::new("image", "image", &[OWN_IMAGE, "kind", "entry", "build"]),
    Definition::new("target", "target", &[NO_DOCKERFILE]),
    Definition::repeatable("build-arg", "buildArgs", &[NO_DOCKERFILE]),
    Definition::new("kind", "kind", &["image", OWN_IMAGE]),
    Definition::new("form", "form", &["image", OWN_IMAGE, "command", "no-web"]),
    Definition::new("command", "command", &["no-web"]),
    Definition::new("no-web", "noWeb", &["command", "form"]),
    Definition::new("entry", "entry", &["image", OWN_IMAGE]),
    Definition::new("port", "port", &["no-web"]),
    Definition::new("probe", "probe", &["no-web"]),
    Definition::new("sticky", "sticky", &["no-sticky", "no-web"]),
    Definition::new("no-sticky", "noSticky", &["sticky", "no-web"]),
    Definition::new("static", "static", &["no-web"]),
    Definition::new("spa", "spa", &["no-spa", "no-web"]),
    Definition::new("no-spa", "noSpa", &["spa", "no-web"]),
    Definition::new("build", "build", &["no-build", "image", OWN_IMAGE]),
    Definition::new("no-build", "noBuild", &["build", "image", OWN_IMAGE]),
    Definition::new("release", "release", &["no-release"]),
    Definition::new("no-release", "noRelease", &["release"]),
    Definition::repeatable("worker", "workers", &["no-worker"]),
    Definition::repeatable("no-worker", "noWorkers", &["worker"]),
    Definition::new("temporary-data", TEMPORARY_DATA, &[]),
];

/// Counts as given if the client uploads the new version's image.
const OWN_IMAGE: &str = "an own image";
/// Counts as given unless the new version comes from a Dockerfile.
const NO_DOCKERFILE: &str = "no Dockerfile";

#[derive(PartialEq)]
struct Definition {
    name: &'static str,
    /// Its member in the JSON of `PlanSettings` or `DockerfileChoice`, or its annotation.
    member: &'static str,
    /// Whether it is given once for each worker or argument.
    is_repeatable: bool,
    /// The other flags that end it on purpose.
    replaced_by: &'static [&'static str],
}

impl Definition {
    const fn new(name: &'static str, member: &'static str, replaced_by: &'static [&'static str]) -> Self {
        Self { name, member, is_repeatable: false, replaced_by }
    }

    const fn repeatable(name: &'static str, member: &'static str, replaced_by: &'static [&'static str]) -> Self {
        Self { name, member, is_repeatable: true, replaced_by }
    }
}

/// One use of a flag in [`TABLE`].
#[derive(Clone, PartialEq)]
pub(super) struct VersionFlag {
    definition: &'static Definition,
    /// The worker or argument of a repeatable flag.
    subject: Option<String>,
    /// Null if the subject is all that is known.
    value: Value,
}

impl VersionFlag {
    /// Whether it is `--name`, or `--name subject`.
    pub fn is(&self, name: &str, subject: Option<&str>) -> bool {
        self.definition.name == name && self.subject.as_deref() == subject
    }

    fn replaces(&self, earlier: &Self) -> bool {
        let is_related =
            self.definition == earlier.definition || earlier.definition.replaced_by.contains(&self.definition.name);
        is_related && self.subject == earlier.subject
    }

    fn add_to(&self, members: &mut Value) {
        let member = &mut members[self.definition.member];
        match (&self.subject, &self.value) {
            (None, value) => *member = value.clone(),
            (Some(subject), Value::Null) => {
                *member = member.as_array().into_iter().flatten().cloned().chain([json!(subject)]).collect();
            }
            (Some(subject), value) => member[subject] = value.clone(),
        }
    }
}

/// As it is typed in a shell.
impl fmt::Display for VersionFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, value) = (self.definition.name, shell::quote(&as_text(self.value.clone())));
        match (self.subject.as_deref().map(shell::quote), &self.value) {
            (Some(subject), Value::Null) => write!(f, "--{name} {subject}"),
            (Some(subject), _) => write!(f, "--{name} {subject}={value}"),
            (None, Value::Bool(_)) => write!(f, "--{name}"),
            (None, _) if name == "spa" && value == INDEX => write!(f, "--{name}"),
            (None, _) if name == "spa" => write!(f, "--{name}={value}"),
            (None, _) => write!(f, "--{name} {value}"),
        }
    }
}

/// The flags in a JSON object with the table's members.
fn from_members(members: &Value) -> Vec<VersionFlag> {
    let mut flags = Vec::new();
    for definition in &TABLE {
        let mut add = |subject: Option<&str>, value: &Value| {
            flags.push(VersionFlag { definition, subject: subject.map(str::to_owned), value: value.clone() });
        };
        match (&members[definition.member], definition.is_repeatable) {
            (Value::Array(names), true) => names.iter().for_each(|name| add(name.as_str(), &Value::Null)),
            (Value::Object(entries), true) => entries.iter().for_each(|(name, value)| add(Some(name), value)),
            (Value::Null | Value::Bool(false), _) | (_, true) => {}
            (value, false) => add(None, value),
        }
    }
    flags
}

impl AppSource {
    pub(super) fn version_flags(&self) -> Vec<VersionFlag> {
        let image = match &self.own_image {
            Some(image) => json!(image.build().map(|build| &build.choice)),
            None => json!({ "image": self.image }),
        };
        [image, json!(self.settings), json!({ TEMPORARY_DATA: self.temporary_data })]
            .iter()
            .flat_map(from_members)
            .collect()
    }

    /// Those of the `previous` flags that are neither repeated nor replaced.
    pub(super) fn omitted(&self, mut previous: Vec<VersionFlag>) -> Vec<VersionFlag> {
        let given = self.version_flags();
        let origin: &[&str] = match self.own_image {
            Some(ImageSource::Dockerfile(_)) => &[OWN_IMAGE],
            Some(ImageSource::Archive(_)) => &[OWN_IMAGE, NO_DOCKERFILE],
            None => &[NO_DOCKERFILE],
        };
        previous.retain(|flag| !origin.iter().any(|name| flag.definition.replaced_by.contains(name)));
        previous.retain(|flag| !given.iter().any(|given| given.replaces(flag)));
        previous
    }

    /// Forgets a `--no-worker` or `--no-release` that only ends one of the `previous` flags, and leaves out no line of
    /// the Procfile. It would otherwise be a flag to keep.
    pub(super) fn forget_ended_processes(&mut self, previous: &[VersionFlag]) {
        // Only a folder's Procfile can be read here.
        if !self.path.is_dir() {
            return;
        }
        let tree = FileTree::folder(&self.path);
        let had = |flag: &str, subject: Option<&str>| previous.iter().any(|it| it.is(flag, subject));
        self.settings.no_workers.retain(|name| !had("worker", Some(name)) || procfile_declares(&tree, name));
        self.settings.no_release &= !had("release", None) || procfile_declares(&tree, RELEASE);
    }

    /// Adds `flags` as if they had been typed.
    pub(super) fn with_flags(mut self, flags: &[VersionFlag]) -> Result<Self, String> {
        let mut settings = json!(self.settings);
        for flag in flags {
            match (flag.definition.name, &mut self.own_image) {
                ("image", _) => self.image = Some(as_text(flag.value.clone())),
                ("target", Some(ImageSource::Dockerfile(build))) => build.set_target(as_text(flag.value.clone())),
                ("temporary-data", _) => self.temporary_data = true,
                ("build-arg", _) => {
                    let all = flags.iter().filter(|it| it.definition == flag.definition);
                    let all: Vec<String> = all.map(|flag| format!("{flag}=VALUE")).collect();
                    return Err(format!("the values of build arguments are not stored; repeat {}", all.join(" ")));
                }
                _ => flag.add_to(&mut settings),
            }
        }
        self.settings = serde_json::from_value(settings).map_err(|error| format!("a flag is not valid: {error}"))?;
        Ok(self)
    }
}
