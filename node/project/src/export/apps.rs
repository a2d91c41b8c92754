//! Exports apps, each with its archive and every setting, so that nothing has to be detected.

use protocol::{
    annotations::PROVIDE_API_KEY,
    app::{ANNOTATION, App, Form, NATIVE_IMAGE},
};
use serde_json::Value;
use whisp_client::{build::BUILD_ANNOTATION, source};

use super::Exporter;
use crate::{
    EntityKind, Error,
    app::{bundle::NO_BUILD, hosts::Hosts, settings::check_variable},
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
            self.folder.write(&file, &source::unpack(kind, code, true)?.0)?;
            entry.set("source", file);
        }
        match exec["image"].as_str() {
            Some(NATIVE_IMAGE) => entry.set("kind", "native"),
            Some(image) => entry.set("image", escape(image)),
            None => entry.set("kind", escape(kind)),
        }
        let is_static = app.form == Form::Static;
        settings(&mut entry, app);
        if let Some(command) = annotations.get(BUILD_ANNOTATION).and_then(|build| build["command"].as_str()) {
            entry.set("build", if command == NO_BUILD { Value::Bool(false) } else { command.into() });
        }
        let hosts: Vec<String> = Hosts::read(self.host)?.of(name).map(|claim| claim.host.clone()).collect();
        entry.set("hosts", hosts);

        let (mut variables, mut limits) = (Mapping::default(), Mapping::default());
        let inherited: Vec<Parameter> = inherited.iter().map(Parameter::as_variable).collect();
        for parameter in stored.parameters.iter().filter(|parameter| !inherited.contains(parameter)) {
            match (check_variable(&parameter.key), &parameter.encryption) {
                (Err(cause), _) => self.warnings.push(format!("{owner}: {} was left out: {cause}", parameter.key)),
                (_, Some(_)) => variables.set(&parameter.key, self.variable(&owner, &parameter.key, "is encrypted")),
                (_, None) => variables.set(&parameter.key, escape(&as_text(parameter.json()))),
            }
        }
        entry.section("env", variables);
        for limit in LIMITS.iter().filter(|_| !is_static) {
            stored.limits[limit.member].as_u64().into_iter().for_each(|value| limits.set(limit.key, value));
        }
        entry.section("limits", limits);
        stored.annotations.retain(|annotation| match annotation.key.as_str() {
            ANNOTATION | BUILD_ANNOTATION => false,
            key => key != PROVIDE_API_KEY || annotation.json() != Value::Bool(false),
        });
        entry.section("annotations", self.annotations(&owner, &stored));

        let (package, name) = split_package(name);
        self.packages.entry(package.to_owned()).or_default().apps.nest(name, entry);
        *self.counts.entry(EntityKind::Action).or_default() += 1;
        Ok(())
    }
}

/// A manifest expands no variables in `command` and `spa`.
fn settings(entry: &mut Mapping, App { form, command, entry: module, port, probe, sticky, files }: App) {
    let (dir, fallback) = files.map(|files| (files.dir, files.fallback)).unzip();
    let escaped = |text: Option<String>| text.map(|text| Value::from(escape(&text)));
    let members = [
        ("form", Some(form.as_str().into())),
        ("command", command.map(Value::from)),
        ("entry", escaped(module)),
        ("port", port.map(Value::from)),
        ("probe", escaped(probe)),
        ("sticky", sticky.then_some(Value::Bool(true))),
        ("static", escaped(dir)),
        ("spa", fallback.flatten().map(Value::from)),
    ];
    for (key, value) in members {
        value.into_iter().for_each(|value| entry.set(key, value));
    }
}
