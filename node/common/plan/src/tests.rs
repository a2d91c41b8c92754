//! Helpers for this crate's tests. A project is a list of paths and texts, and its settings are JSON.

mod compiled;
mod mixed;
mod selection;
mod snapshots;
mod trees;

use std::io::{Cursor, Write};

use serde_json::{Value, json};

use crate::{BuildPlan, FileTree, PlanRefusal, PlanSettings, check_detected_site, plan_app};

pub(crate) type Files<'a> = &'a [(&'a str, &'a str)];

pub(crate) fn tree(files: Files<'_>) -> FileTree {
    FileTree::memory(files.iter().copied())
}

pub(crate) fn settings(json: Value) -> PlanSettings {
    serde_json::from_value::<Option<_>>(json).unwrap().unwrap_or_default()
}

fn zipped(files: &[(&str, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in files {
        zip.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
        zip.write_all(bytes.as_ref()).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

/// Plans an app as the client does.
fn try_plan(files: Files<'_>, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    let tree = tree(files);
    if settings.app.is_some() {
        return crate::plan(&tree, settings);
    }
    let plan = plan_app(&tree, settings)?;
    if let Some(site) = plan.static_files().filter(|_| plan.is_detected_site(settings)) {
        let names: Vec<String> = files.iter().map(|(name, _)| (*name).to_owned()).collect();
        check_detected_site(&tree, &site.dir, &names)?;
    }
    Ok(plan)
}

#[track_caller]
pub(crate) fn planned(files: Files<'_>, json: Value) -> BuildPlan {
    try_plan(files, &settings(json)).unwrap()
}

/// The app's annotation, with the members `language` and, if there is one, `build`.
#[track_caller]
pub(crate) fn detected(files: Files<'_>, json: Value) -> Value {
    let plan = planned(files, json);
    let mut summary = json!(plan.app);
    summary["language"] = plan.language.into();
    plan.build_command.into_iter().for_each(|command| summary["build"] = command.into());
    summary
}

#[track_caller]
pub(crate) fn refused(files: Files<'_>, json: Value, parts: &[&str]) {
    let refusal = try_plan(files, &settings(json)).expect_err("it is refused").message;
    assert!(parts.iter().all(|part| refusal.contains(part)), "{refusal}");
}
