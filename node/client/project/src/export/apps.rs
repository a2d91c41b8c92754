//! Exports apps, each with its archive and the settings that lead to the same plan.

use protocol::{
    annotations::PROVIDE_API_KEY,
    app::{
        ANNOTATION, App, Form, NATIVE_IMAGE,
        ingress::{ACCESS_ANNOTATION, AppAccess},
        processes::{ANNOTATION as PROCESSES_ANNOTATION, AppProcesses},
    },
};
use serde_json::Value;
use whisp_client::{
    build::{self, BUILD_ANNOTATION, PLAN_ANNOTATION},
    image::is_uploaded,
    source,
};
use whisp_plan::{
    PlanSettings, VersionRange,
    settings::{NATIVE, NO_BUILD},
};

use super::{Exporter, Omission, values::set_build_inputs};
use crate::{
    EntityKind, Error,
    app::{hosts::Hosts, ingress, scale},
    bundle::{TEMPORARY_DATA, processes, tags},
    dotenv::check_variable,
    host::{Parameter, Stored},
    manifest::{as_text, escape},
    project::{LIMITS, split_package},
    yaml::write::Mapping,
};

impl Exporter<'_> {
    pub(super) fn app(&mut self, name: &str, mut stored: Stored, inherited: &[Parameter]) -> Result<(), Error> {
        let (owner, mut annotations) = (format!("app {name}"), stored.annotation_map());
        let Some(app) = annotations.remove(ANNOTATION).and_then(|app| serde_json::from_value::<App>(app).ok()) else {
            self.omit(EntityKind::Action, name, &format!("this client cannot read its annotation {ANNOTATION}"));
            return Ok(());
        };
        let (mut entry, exec) = (Mapping::default(), &stored.exec);
        let kind = exec["kind"].as_str().unwrap_or_default();
        if let Some(code) = exec["code"].as_str() {
            let segments: Vec<&str> = ["apps"].into_iter().chain(name.split('/')).collect();
            let file = self.folder.unique_path(&segments, ".zip");
            self.folder.write_code(&file, &source::unpack(kind, code, true)?.0, &self.host.client)?;
            entry.set("source", file);
        }
        if exec["image"].as_str().is_some_and(is_uploaded) {
            entry.set("image-archive", self.folder.write_image(name, &stored, &self.host.client)?);
        } else if let Some(image) = exec["image"].as_str().filter(|image| *image != NATIVE_IMAGE) {
            entry.set("image", escape(image));
        }
        let has_web = !app.no_web;
        let is_static = app.form == Form::Static;
        let sent = annotations.remove(PLAN_ANNOTATION).and_then(|it| serde_json::from_value::<PlanSettings>(it).ok());
        let repeated = sent.clone().and_then(|sent| repeated_settings(exec, &app, sent));
        let build = annotations.get(BUILD_ANNOTATION).and_then(|build| build["command"].as_str());
        let mut settings = repeated.unwrap_or_else(|| explicit_settings(exec, app, build, sent));
        let processes = processes::of(&annotations);
        override_processes(&mut settings, exec, &processes);
        write_settings(&mut entry, settings);
        write_lifecycle(&mut entry, &processes);
        if annotations.contains_key(TEMPORARY_DATA) {
            entry.set("temporary-data", true);
        }
        set_build_inputs(&mut entry, &stored);
        if !processes.workers.is_empty()
            && let Some(command) = scale::command_for_copy(self.host, name)?
        {
            self.lose(
                Omission::Workers,
                format!("{owner}: a copy starts no workers; after deploying it, run `{command}`"),
            );
        }
        let hosts: Vec<String> = Hosts::read(self.host)?.of(name).map(|claim| claim.host.clone()).collect();
        if has_web {
            entry.set("hosts", hosts);
        }
        let ingress = ingress::read(self.host, name)?.settings;
        if ingress.access != AppAccess::Public {
            entry.set("access", ingress.access.as_str());
        }
        if has_web && !ingress.https_redirect {
            entry.set("https-redirect", false);
        }
        if let Some(required) = tags::of(&annotations) {
            entry.set("tags", required.iter().map(|tag| escape(tag)).collect::<Vec<_>>());
            stored.annotations.retain(|annotation| annotation.key != tags::ANNOTATION);
        }
        entry.section("schedules", self.app_schedules(name)?);

        let (mut variables, mut limits) = (Mapping::default(), Mapping::default());
        let inherited: Vec<Parameter> = inherited.iter().map(Parameter::as_variable).collect();
        for parameter in stored.parameters.iter().filter(|parameter| !inherited.contains(parameter)) {
            match (check_variable(&parameter.key), &parameter.encryption) {
                (Err(cause), _) => {
                    self.lose(Omission::Values, format!("{owner}: {} was left out: {cause}", parameter.key))
                }
                (_, Some(_)) => variables.set(&parameter.key, self.encrypted(&owner, &parameter.key)),
                (_, None) => variables.set(&parameter.key, escape(&as_text(parameter.json()))),
            }
        }
        entry.section("env", variables);
        for limit in LIMITS.iter().filter(|_| !is_static) {
            stored.limits[limit.member].as_u64().into_iter().for_each(|value| limits.set(limit.key, value));
        }
        entry.section("limits", limits);
        stored.annotations.retain(|annotation| match annotation.key.as_str() {
            ANNOTATION
            | ACCESS_ANNOTATION
            | BUILD_ANNOTATION
            | PROCESSES_ANNOTATION
            | TEMPORARY_DATA
            | whisp_cron::DeclaredSchedules::ANNOTATION => false,
            key => key != PROVIDE_API_KEY || annotation.json() != Value::Bool(false),
        });
        entry.section("annotations", self.annotations(&owner, &stored));

        let (package, name) = split_package(name);
        self.packages.entry(package.to_owned()).or_default().apps.nest(name, entry);
        *self.counts.entry(EntityKind::Action).or_default() += 1;
        Ok(())
    }
}

/// The settings that the app was `sent` with, if they give the same app for its archive.
fn repeated_settings(exec: &Value, app: &App, mut sent: PlanSettings) -> Option<PlanSettings> {
    let tree = build::zip_tree(exec["code"].as_str()?)?;
    let plan = whisp_plan::plan_archive(&tree, &sent).ok().filter(|plan| plan.app.as_ref() == Some(app))?;
    let is_declared =
        plan.toolchains.iter().any(|it| it.tool.as_str() == plan.language && it.range != VersionRange::Any);
    // Another host may have another default version.
    if !is_declared && exec["image"].is_null() {
        sent.kind = exec["kind"].as_str().map(str::to_owned);
    }
    Some(sent)
}

/// Settings that leave nothing to detect.
fn explicit_settings(exec: &Value, app: App, build: Option<&str>, sent: Option<PlanSettings>) -> PlanSettings {
    let kind = match exec["image"].as_str() {
        Some(NATIVE_IMAGE) => sent.as_ref().map_or(Some(NATIVE.to_owned()), |sent| sent.kind.clone()),
        Some(_) => None,
        None => exec["kind"].as_str().map(str::to_owned),
    };
    let sent = sent.unwrap_or_default();
    let App { form, no_web, command, entry, port, probe, sticky, files } = app;
    let (files, fallback) = files.map(|files| (files.dir, files.fallback)).unzip();
    PlanSettings {
        kind,
        form: Some(form),
        command,
        no_web,
        entry: entry.or(sent.entry),
        port,
        probe,
        sticky,
        no_sticky: sent.no_sticky || !sticky && !no_web && exec["image"].as_str().is_some_and(is_uploaded),
        files,
        spa: fallback.flatten(),
        build: build.filter(|command| *command != NO_BUILD).map(str::to_owned).or(sent.build),
        no_build: build == Some(NO_BUILD) || sent.no_build,
        ..sent
    }
}

/// Adds settings where the archive's Procfile would give other commands than the `stored` ones.
fn override_processes(settings: &mut PlanSettings, exec: &Value, stored: &AppProcesses) {
    let is_own_image = exec["image"].as_str().is_some_and(|image| image != NATIVE_IMAGE);
    let tree = exec["code"].as_str().filter(|_| !is_own_image).and_then(build::zip_tree);
    let plan = tree.and_then(|tree| whisp_plan::plan_archive(&tree, settings).ok());
    let planned = plan.as_ref().map(processes::planned).unwrap_or_default();
    if planned.release != stored.release {
        (settings.release, settings.no_release) = (stored.release.clone(), stored.release.is_none());
    }
    for name in planned.workers.keys().filter(|name| !stored.workers.contains_key(*name)) {
        settings.workers.remove(name);
        settings.no_workers.insert(name.clone());
    }
    for (name, command) in &stored.workers {
        if planned.workers.get(name) != Some(command) {
            settings.no_workers.remove(name);
            settings.workers.insert(name.clone(), command.clone());
        }
    }
}

fn write_lifecycle(entry: &mut Mapping, stored: &AppProcesses) {
    for (key, is_on) in [("always-on", stored.always_on), ("close-streams", stored.close_streams)] {
        if is_on {
            entry.set(key, true);
        }
    }
    if stored.declines_always_on {
        entry.set("always-on", false);
    }
    for (key, ms) in [("stop-grace", stored.stop_grace_ms), ("task-timeout", stored.task_timeout_ms)] {
        ms.into_iter().for_each(|ms| entry.set(key, processes::duration(ms)));
    }
    for (key, memory_mb) in [("task-memory", stored.task_memory_mb), ("worker-memory", stored.worker_memory_mb)] {
        memory_mb.into_iter().for_each(|memory_mb| entry.set(key, memory_mb));
    }
}

/// A manifest expands no variables in commands and in `spa`.
fn write_settings(entry: &mut Mapping, settings: PlanSettings) {
    let escaped = |text: Option<String>| text.map(|text| Value::from(escape(&text)));
    let off = |is_off: bool| is_off.then_some(Value::Bool(false));
    let members = [
        ("kind", escaped(settings.kind)),
        ("form", settings.form.map(|form| form.as_str().into())),
        ("web", off(settings.no_web)),
        ("command", settings.command.map(Value::from)),
        ("entry", escaped(settings.entry)),
        ("port", settings.port.map(Value::from)),
        ("probe", escaped(settings.probe)),
        ("sticky", settings.sticky.then_some(Value::Bool(true)).or(off(settings.no_sticky))),
        ("static", escaped(settings.files)),
        ("spa", settings.spa.map(Value::from).or(off(settings.no_spa))),
        ("build", settings.build.map(Value::from).or(off(settings.no_build))),
        ("release", settings.release.map(Value::from).or(off(settings.no_release))),
    ];
    for (key, value) in members {
        value.into_iter().for_each(|value| entry.set(key, value));
    }
    let mut workers = Mapping::default();
    settings.workers.into_iter().for_each(|(name, command)| workers.set(&name, command));
    settings.no_workers.iter().for_each(|name| workers.set(name, false));
    entry.section("workers", workers);
}
