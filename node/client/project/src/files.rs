//! Finds and reads a project's files.

use std::{
    collections::BTreeMap,
    env,
    path::{self, Path, PathBuf},
};

use serde_json::{Value, value::RawValue};
use whisp_client::{output, platform, scalars};
use whisp_plan::{RefusalKind, shell};

use crate::{
    Error, Problem, Project,
    bundle::{self, FileUse},
    init::project_name,
    manifest::{self, Context, FORMATS, MANIFEST_READER, Param, Purpose, Reading},
    problem::{Location, one_line},
    text_file::{DEPLOYMENT_FILES, MANIFESTS, read_text, read_yaml},
    yaml::{self, Node},
};

/// The flags of wskdeploy that select a project and its inputs.
#[derive(Clone, Default, clap::Args)]
pub struct ProjectFiles {
    /// Directory of the project [default: the current one]
    #[arg(short, long, value_name = "DIR")]
    project: Option<PathBuf>,
    /// Manifest [default: manifest.yaml or manifest.yml in the project's directory]
    #[arg(short, long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// File whose inputs and annotations replace the manifest's [default: deployment.yaml beside the manifest]
    #[arg(short, long, value_name = "FILE")]
    deployment: Option<PathBuf>,
    /// Stage of the manifest, which selects the host, the key and the values
    #[arg(long, value_name = "NAME")]
    pub(crate) stage: Option<String>,
    /// Set the variable KEY, and every input of that name
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], allow_hyphen_values = true)]
    param: Vec<String>,
    /// JSON or YAML object with values as for --param
    #[arg(short = 'P', long, value_name = "FILE")]
    param_file: Option<PathBuf>,
    /// Whether a folder without a manifest is one app.
    #[arg(skip)]
    is_app: bool,
    /// For the manifest's variables that the environment lacks.
    #[arg(skip)]
    default_variables: BTreeMap<String, String>,
}

impl ProjectFiles {
    pub fn in_directory(directory: impl Into<PathBuf>) -> Self {
        Self { project: Some(directory.into()), ..Self::default() }
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn with_default_variables(&self, default_variables: BTreeMap<String, String>) -> Self {
        Self { default_variables, ..self.clone() }
    }

    /// These files, with `path` as the manifest or the project's directory.
    pub(crate) fn at(&self, path: Option<&Path>) -> Self {
        match path {
            Some(file) if file.is_file() => Self { manifest: Some(file.to_owned()), ..self.clone() },
            Some(directory) => Self { project: Some(directory.to_owned()), ..self.clone() },
            None => self.clone(),
        }
    }

    /// These files, or those of the project that the current directory is in. Tells the user of the latter.
    pub(crate) fn or_enclosing(self) -> Self {
        let Some(directory) = self.enclosing_project() else { return self };
        output::stderr_line(&one_line(&format!("using the project in {}", directory.display())));
        Self { project: Some(directory), ..self }
    }

    /// The nearest directory above the current one that has a manifest, unless a project is named or is here. The
    /// search stays in the Git repository.
    fn enclosing_project(&self) -> Option<PathBuf> {
        let mut own_files = MANIFESTS.into_iter().chain(FORMATS.iter().map(|format| format.file));
        let is_named = self.project.is_some() || self.manifest.is_some();
        if is_named || platform::is_wsk() || own_files.any(|name| Path::new(name).is_file()) {
            return None;
        }
        let current = env::current_dir().ok()?;
        let parents = current.ancestors().take_while(|it| !it.join(".git").exists()).filter_map(Path::parent);
        let manifest = parents.flat_map(|parent| MANIFESTS.map(|name| parent.join(name))).find(|it| it.is_file())?;
        manifest.parent().filter(|_| has_same_owner(&manifest, &current)).map(Path::to_owned)
    }

    /// These files, or the project's folder as one app if it has no manifest. Also returns the project's directory.
    ///
    /// # Errors
    /// If the folder is neither.
    pub(crate) fn or_app(&self) -> Result<(Self, PathBuf), Error> {
        let missing = match self.manifest_path() {
            Ok(manifest) => return Ok((self.clone(), manifest.parent().unwrap_or(&manifest).to_owned())),
            Err(missing) => missing,
        };
        let (directory, has_other_format) =
            (absolute(&self.in_project("."))?, FORMATS.iter().any(|format| self.in_project(format.file).is_file()));
        if self.manifest.is_some() || has_other_format {
            return Err(missing);
        }
        match bundle::recognize(&directory, MANIFEST_READER) {
            Ok(()) => Ok((Self { is_app: true, ..self.clone() }, directory)),
            Err(refusal) if refusal.kind == RefusalKind::NoApp => Err(missing),
            Err(refusal) => Err(Error::Failed(one_line(&format!(
                "{}, in a manifest.yaml with `apps`",
                manifest::with_keys(&refusal.message)
            )))),
        }
    }

    /// The manifest that declares the project's folder as an app.
    fn app_manifest(&self) -> Result<Node, Problem> {
        let directory = self.in_project(".").canonicalize().unwrap_or_default();
        let name = project_name(&directory.file_name().unwrap_or_default().to_string_lossy());
        let mut manifest = yaml::parse(&name, &format!("apps: {{\"{name}\": }}"))?;
        if let yaml::Content::Map(top) = &mut manifest.content
            && let yaml::Content::Map(apps) = &mut top[0].value.content
        {
            apps[0].at = Location::whole(&name);
        }
        Ok(manifest)
    }

    /// The manifest's absolute path.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn manifest_path(&self) -> Result<PathBuf, Error> {
        absolute(&self.find_manifest()?)
    }

    /// Reads and validates the project, with the process's environment.
    ///
    /// # Errors
    /// [`Error::Invalid`] with every problem that can be found without a host.
    pub fn load(&self) -> Result<Project, Error> {
        self.load_watched().0
    }

    /// Like [`Self::load`]. Also returns the files and folders on which the outcome depends, whether they exist or not.
    pub fn load_watched(&self) -> (Result<Project, Error>, Vec<PathBuf>) {
        let mut paths = Vec::new();
        let project = self.read(Purpose::Deploy, &mut paths).and_then(|mut reading| {
            paths.append(&mut reading.paths);
            if reading.problems.is_empty() { Ok(reading.project) } else { Err(Error::invalid(reading.problems)) }
        });
        let mut paths: Vec<PathBuf> = paths.iter().filter_map(|path| path::absolute(path).ok()).collect();
        paths.sort();
        paths.dedup();
        (project, paths)
    }

    /// Adds the manifest and the files of overrides to `paths`.
    ///
    /// # Errors
    /// If one of those is missing or cannot be parsed.
    pub(crate) fn read(&self, purpose: Purpose, paths: &mut Vec<PathBuf>) -> Result<Reading, Error> {
        paths.extend(self.manifest_candidates());
        let (manifest, manifest_node) = match self.find_manifest() {
            Ok(manifest) => (manifest.clone(), read_yaml(&manifest)),
            Err(_) if self.is_app => (self.in_project("manifest.yaml"), self.app_manifest()),
            Err(missing) => return Err(missing),
        };
        let defaults = DEPLOYMENT_FILES.map(|name| manifest.with_file_name(name));
        let deployment = self.deployment.as_ref().or_else(|| defaults.iter().find(|path| path.is_file()));
        let difference = self.difference_from_wskdeploy(deployment.map(PathBuf::as_path));
        let is_doubtful = deployment.is_none() && self.has_stray_deployment_file();
        let deployment_file = deployment.map(|path| path.to_string_lossy().into_owned());
        paths.extend(defaults.iter().chain(&self.deployment).chain(&self.param_file).cloned());

        let (deployment, params) = (deployment.map(|path| read_yaml(path)).transpose(), self.params());
        let (manifest_node, deployment, params) = match (manifest_node, deployment, params) {
            (Ok(manifest), Ok(deployment), Ok(params)) => (manifest, deployment, params),
            (first, second, third) => {
                return Err(Error::invalid([first.err(), second.err(), third.err()].into_iter().flatten().collect()));
            }
        };
        let manifest = absolute(&manifest)?;
        let root = manifest.parent().unwrap_or(&manifest);
        let environment = |name: &str| env::var(name).ok().or_else(|| self.default_variables.get(name).cloned());
        let used_files = paths.iter().map(|path| (path.clone(), FileUse::Configuration)).collect();
        let context =
            Context { root, purpose, stage: self.stage.as_deref(), environment: &environment, params, used_files };
        let mut reading = manifest::read(&manifest_node, deployment.as_ref(), context);
        let real_root = root.canonicalize().unwrap_or_default();
        reading.project.directory_name = real_root.file_name().unwrap_or_default().to_string_lossy().into_owned();
        reading.project.directory = real_root;
        reading.project.deployment_file = deployment_file;
        if is_doubtful {
            reading.problems.extend(difference);
        } else {
            reading.project.warnings.splice(0..0, difference);
        }
        match purpose {
            Purpose::Deploy | Purpose::ListFiles => reading.project.warnings.extend(self.joined_params()),
            // The next word may be `--dry-run`, and nothing else would stop the deletion.
            Purpose::Undeploy => reading.problems.extend(self.joined_params()),
        }
        Ok(reading)
    }

    /// Points out each `--param KEY=VALUE`. What follows the `=` may be a secret.
    fn joined_params(&self) -> impl Iterator<Item = Problem> {
        self.param.iter().step_by(2).filter_map(|key| key.split_once('=')).map(|(name, _)| {
            let cause = format!("the key `{name}=...` contains `=` and took the next word as its value");
            Location::whole("--param").problem(format!("{cause}; to set `{name}`, write a space instead"))
        })
    }

    /// A warning if wskdeploy, which looks in the project's directory, would not read the deployment file `chosen`.
    fn difference_from_wskdeploy(&self, chosen: Option<&Path>) -> Option<Problem> {
        let other = DEPLOYMENT_FILES.into_iter().map(|name| self.in_project(name)).find(|path| path.is_file());
        let real = |path: Option<&Path>| path?.canonicalize().ok();
        if self.deployment.is_some() || real(chosen) == real(other.as_deref()) {
            return None;
        }
        let cause = match (chosen, &other) {
            (None, _) => {
                "does not apply, because it is not beside the manifest, but wskdeploy would read it".to_owned()
            }
            (Some(_), None) => "applies, because it is beside the manifest, but wskdeploy would not read it".to_owned(),
            (Some(_), Some(other)) => {
                format!("applies, because it is beside the manifest, but wskdeploy would read `{}`", other.display())
            }
        };
        let at = Location::whole(&chosen.or(other.as_deref())?.to_string_lossy());
        let without = if chosen.is_none() { ", or name the manifest's directory with --project" } else { "" };
        Some(at.problem(format!("this file {cause}; choose a file with --deployment{without}")))
    }

    /// Whether a deployment file in the project's directory can only be meant for the manifest that is elsewhere.
    fn has_stray_deployment_file(&self) -> bool {
        let has_any = |names: [&str; 2]| names.into_iter().any(|name| self.in_project(name).is_file());
        has_any(DEPLOYMENT_FILES) && !has_any(MANIFESTS) && self.stage.is_none() && !platform::is_wsk()
    }

    fn in_project(&self, name: &str) -> PathBuf {
        self.project.clone().unwrap_or_default().join(name)
    }

    fn manifest_candidates(&self) -> Vec<PathBuf> {
        match &self.manifest {
            Some(manifest) => vec![manifest.clone()],
            None => MANIFESTS.map(|name| self.in_project(name)).into(),
        }
    }

    fn find_manifest(&self) -> Result<PathBuf, Error> {
        self.manifest_candidates().into_iter().find(|path| path.is_file()).ok_or_else(|| {
            let other_format = FORMATS.iter().find(|format| self.in_project(format.file).is_file());
            let next_step = match (other_format, self.enclosing_project()) {
                (Some(format), _) => format.refusal(),
                (_, Some(above)) => {
                    format!("for the project above it, add --project {}", shell::quote(&above.to_string_lossy()))
                }
                _ if absolute(&self.in_project("."))
                    .is_ok_and(|folder| bundle::recognize(&folder, MANIFEST_READER).is_ok()) =>
                {
                    "`whisp app deploy NAME FOLDER` deploys it as an app, and `whisp init` creates a project".to_owned()
                }
                _ => "create a project with `whisp init`, or name one with --project DIR".to_owned(),
            };
            Error::Failed(one_line(&match (&self.manifest, &self.project) {
                (Some(file), _) => format!("there is no file `{}`; check the path of --manifest", file.display()),
                (None, Some(directory)) => {
                    format!("there is no manifest.yaml in `{}`; {next_step}", directory.display())
                }
                (None, None) => format!("there is no manifest.yaml in the current directory; {next_step}"),
            }))
        })
    }

    fn params(&self) -> Result<BTreeMap<String, Param>, Problem> {
        let mut params = BTreeMap::new();
        if let Some(path) = &self.param_file {
            let name = path.to_string_lossy();
            let at = Location::whole(&name);
            let Value::Object(members) = read_parameters(path, &name)? else {
                return Err(at.problem("a parameter file must hold one object, such as {\"KEY\": \"VALUE\"}"));
            };
            params.extend(members.into_iter().map(|(key, value)| (key, Param::from_file(value, at.clone()))));
        }
        let (pairs, _) = self.param.as_chunks::<2>();
        params.extend(pairs.iter().map(|[key, value]| (key.clone(), Param::argument(value))));
        Ok(params)
    }
}

/// Anyone can put a manifest into a shared directory such as `/tmp`.
#[cfg(unix)]
fn has_same_owner(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let owner = |path: &Path| path.symlink_metadata().ok().map(|metadata| metadata.uid());
    owner(one) == owner(other)
}

#[cfg(not(unix))]
fn has_same_owner(_: &Path, _: &Path) -> bool {
    true
}

fn absolute(path: &Path) -> Result<PathBuf, Error> {
    path::absolute(platform::simplified(path)).map_err(|error| Error::io("locate", path, error))
}

/// Whether a manifest in `folder` or above it has the `project.name` that is given.
pub(crate) fn is_in_project(folder: &Path, name: &str) -> bool {
    let Ok(folder) = folder.canonicalize() else { return false };
    let manifests = folder.ancestors().flat_map(|directory| MANIFESTS.map(|file| directory.join(file)));
    manifests.filter_map(|path| read_yaml(&path).ok()).any(|manifest| {
        manifest.member("project").and_then(|project| project.member("name")).and_then(Node::text) == Some(name)
    })
}

/// Reads JSON or YAML without expanding variables. Problems call the file `name`.
fn read_parameters(path: &Path, name: &str) -> Result<Value, Problem> {
    let text = read_text(path, name)?;
    if serde_json::from_str::<&RawValue>(&text).is_err() {
        return Ok(scalars::parse_yaml(&yaml::parse(name, &text)?));
    }
    scalars::parse(&text).map_err(|error| Location::whole(name).problem(error.to_string()))
}
