//! Derives the flags of a version that has no record, such as one from an older client or a manifest. It begins with
//! flags for every setting, and removes those that detection supplies.

use protocol::app::{ANNOTATION, App, Form, NATIVE_IMAGE, processes::AppProcesses};
use serde_json::json;
use whisp_client::{Error, build::BUILD_ANNOTATION, image::is_uploaded};
use whisp_plan::{FileTree, PlanSettings, settings::NO_BUILD};

use super::{VersionFlag, from_members};
use crate::{bundle::processes, host::Stored};

/// What flags can change.
#[derive(PartialEq)]
struct Outcome {
    app: App,
    /// Only the commands.
    processes: AppProcesses,
    build: Option<String>,
    /// Node.js or Python.
    interpreter: Option<String>,
}

/// `folder` has the new source, and `download` gets that of the `stored` app.
pub(super) fn flags(
    stored: &Stored,
    folder: &FileTree,
    download: impl FnOnce() -> Result<Option<FileTree>, Error>,
) -> Result<Vec<VersionFlag>, Error> {
    let Some(actual) = Outcome::of_stored(stored) else { return Ok(Vec::new()) };
    let mut settings = actual.explicit_settings();
    if let Some(image) = stored.exec["image"].as_str().filter(|image| *image != NATIVE_IMAGE) {
        return Ok(from_members(&json!(without_image_defaults(settings, image))));
    }
    if let Some(planned) = Outcome::of_plan(folder, &from_members(&json!(settings))) {
        let workers = planned.processes.workers.into_keys();
        settings.no_workers = workers.filter(|name| !actual.processes.workers.contains_key(name)).collect();
    }
    let is_whole_folder = actual.app.form == Form::Static && settings.files.as_deref().is_none_or(|dir| dir == ".");
    let mut flags = actual.necessary(folder, from_members(&json!(settings)));
    // Only the user may publish a folder that detection takes for something else, such as a server.
    flags.retain(|flag| !(is_whole_folder && (flag.is("form", None) || flag.is("static", None))));
    // A site's archive has only the served files, so detection would find something else in it than in its folder.
    if flags.is_empty() || actual.app.form == Form::Static {
        return Ok(flags);
    }
    // A difference may be due to a changed file, such as the Procfile.
    Ok(match download()? {
        Some(archive) => actual.necessary(&archive, flags),
        None => flags,
    })
}

/// Nothing is detected in an image, and an uploaded one is sticky by default.
fn without_image_defaults(settings: PlanSettings, image: &str) -> PlanSettings {
    PlanSettings {
        form: None,
        sticky: settings.sticky && !is_uploaded(image),
        no_sticky: settings.no_sticky && is_uploaded(image),
        no_spa: false,
        no_build: false,
        no_release: false,
        ..settings
    }
}

fn interpreter(kind: &str) -> Option<String> {
    kind.split(':').next().filter(|family| ["nodejs", "python"].contains(family)).map(str::to_owned)
}

impl Outcome {
    fn of_stored(stored: &Stored) -> Option<Self> {
        let annotations = stored.annotation_map();
        let AppProcesses { release, workers, .. } = processes::of(&annotations);
        let build = annotations.get(BUILD_ANNOTATION).and_then(|build| build["command"].as_str());
        Some(Self {
            app: serde_json::from_value(annotations.get(ANNOTATION)?.clone()).ok()?,
            processes: AppProcesses { release, workers, ..AppProcesses::default() },
            build: build.filter(|command| *command != NO_BUILD).map(str::to_owned),
            interpreter: stored.exec["kind"].as_str().and_then(interpreter),
        })
    }

    /// `None` if there is no plan for `tree` with these `flags`.
    fn of_plan(tree: &FileTree, flags: &[VersionFlag]) -> Option<Self> {
        let mut members = json!({});
        flags.iter().for_each(|flag| flag.add_to(&mut members));
        let plan = whisp_plan::plan_app(tree, &serde_json::from_value(members).ok()?).ok()?;
        Some(Self {
            processes: processes::planned(&plan),
            interpreter: interpreter(&plan.language),
            app: plan.app?,
            build: plan.build_command,
        })
    }

    fn explicit_settings(&self) -> PlanSettings {
        let App { form, no_web, command, entry, port, probe, sticky, files } = self.app.clone();
        let (files, fallback) = files.map(|files| (files.dir, files.fallback)).unzip();
        let has_container = form != Form::Static;
        PlanSettings {
            kind: self.interpreter.clone(),
            form: Some(form),
            command,
            no_web,
            entry,
            port,
            probe,
            sticky,
            no_sticky: has_container && !no_web && !sticky,
            files,
            no_spa: fallback == Some(None),
            spa: fallback.flatten(),
            build: self.build.clone(),
            no_build: self.build.is_none(),
            release: self.processes.release.clone(),
            no_release: has_container && self.processes.release.is_none(),
            workers: self.processes.workers.clone(),
            ..PlanSettings::default()
        }
    }

    /// Those of `flags` that `tree` needs for this outcome.
    fn necessary(&self, tree: &FileTree, mut flags: Vec<VersionFlag>) -> Vec<VersionFlag> {
        if Self::of_plan(tree, &[]).as_ref() == Some(self) {
            return Vec::new();
        }
        let with_all = Self::of_plan(tree, &flags);
        let is_same = |outcome: Self| outcome == *self || with_all.as_ref() == Some(&outcome);
        loop {
            // One flag may be needed only beside another, such as --kind beside --command.
            let mut shorter = (0..flags.len()).map(|index| [&flags[..index], &flags[index + 1..]].concat());
            match shorter.find(|rest| Self::of_plan(tree, rest).is_some_and(is_same)) {
                Some(rest) => flags = rest,
                None => return flags,
            }
        }
    }
}
