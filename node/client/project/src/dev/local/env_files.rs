//! Reads a project with its `.env` files: the one beside the manifest, and the one in each app's folder.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::app::Form;
use whisp_client::build::{self, PLAN_ANNOTATION};

use crate::{
    Error, Project, ProjectFiles,
    bundle::upload::lacks_only_variable_file,
    dev::session::LoadedProject,
    dotenv,
    project::{Entity, Input, Spec, secrets_in},
};

const FILE: &str = ".env";

type Variables = BTreeMap<String, String>;

/// Like [`ProjectFiles::load_watched`]. `directory` is the manifest's.
pub(super) fn load(files: &ProjectFiles, directory: &Path) -> (Result<LoadedProject, Error>, Vec<PathBuf>) {
    let mut warnings = Vec::new();
    let shared = read(directory, &mut warnings);
    let (project, mut paths) = files.with_default_variables(shared.clone()).load_watched();
    // The apps' folders are watched already.
    paths.push(directory.join(FILE));
    if project.is_err() {
        // They may say why a variable is missing.
        warnings.iter().for_each(whisp_client::output::warning);
    }
    (project.map(|project| apply(project, &shared, warnings)), paths)
}

fn apply(mut project: Project, shared: &Variables, mut warnings: Vec<String>) -> LoadedProject {
    let mut secrets = Variables::new();
    for entity in &mut project.entities {
        let bundle = entity.app().and_then(|app| app.bundle.clone());
        let mut variables = shared.clone();
        if let Some(bundle) = &bundle {
            variables.extend(read(&bundle.source.path, &mut warnings));
        }
        secrets.extend(named_secrets(entity).into_iter().filter_map(|name| variables.remove_entry(name)));
        if bundle.is_some_and(|bundle| bundle.app.form != Form::Static || bundle.needs_build) {
            add_variables(entity, variables, &mut warnings);
        }
    }
    project.warnings.retain(|warning| !lacks_only_variable_file(&warning.to_string(), FILE));
    warnings.sort();
    warnings.dedup();
    LoadedProject { project, secrets, warnings }
}

/// A file in another tool's dialect must not keep the project from running.
fn read(folder: &Path, warnings: &mut Vec<String>) -> Variables {
    let Some(path) = folder.join(FILE).canonicalize().ok().filter(|path| path.is_file()) else {
        return Variables::new();
    };
    dotenv::read_with_warnings(&path, warnings).unwrap_or_else(|cause| {
        warnings.push(format!("{cause}. Until then, no variable of this file is set"));
        Variables::new()
    })
}

fn named_secrets(entity: &Entity) -> Vec<&str> {
    let mut names: Vec<&str> = secrets_in(&entity.annotations).collect();
    names.extend(build::secrets_in(entity.annotations.get(PLAN_ANNOTATION)));
    if let Spec::Trigger(Some(feed)) = &entity.spec {
        names.extend(feed.inputs.values().chain(feed.inherited.values()).filter_map(|input| input["secret"].as_str()));
    }
    names
}

fn add_variables(app: &mut Entity, variables: Variables, warnings: &mut Vec<String>) {
    for (name, value) in variables {
        let input = Input { value: value.into(), init: true };
        if *app.parameters.entry(name.clone()).or_insert_with(|| input.clone()) != input {
            warnings.push(format!("app {} gets the manifest's value of {name}, not the one in {FILE}", app.name));
        }
    }
}
