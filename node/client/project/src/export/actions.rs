//! Exports actions, with their code, and sequences.

use std::collections::HashMap;

use protocol::{
    RawJson,
    annotations::{FINAL, PROVIDE_API_KEY, RAW_HTTP, WEB_EXPORT, WEB_STRICT},
};
use whisp_client::{
    Name,
    build::{self, BUILT_ANNOTATION},
    image::is_uploaded,
    source,
};

use super::{Exporter, Omission, values::set_build_inputs};
use crate::{
    EntityKind, Error,
    app::is_app,
    host::{self, Canary, Parameter, Stored},
    manifest::escape,
    project::{DEFAULT_PACKAGE, LIMITS, split_package},
    yaml::write::Mapping,
};

const WEB_ANNOTATIONS: [&str; 3] = [WEB_EXPORT, RAW_HTTP, FINAL];

impl Exporter<'_> {
    pub(super) fn actions(&mut self) -> Result<(), Error> {
        let mut packages = HashMap::from([(DEFAULT_PACKAGE.to_owned(), Stored::default())]);
        let mut sequences = Vec::new();
        for name in self.host.list("actions")?.into_keys() {
            let Some(stored) = self.fetch(EntityKind::Action, &name)? else { continue };
            let (stored, revision) = self.stable_or(&name, stored)?;
            if self.omits_purged(EntityKind::Action, &name, &stored.purged_namespaces) {
                continue;
            }
            let package = split_package(&name).0;
            if stored.exec["kind"] == "sequence" {
                sequences.push((name, stored));
                continue;
            }
            if !packages.contains_key(package) {
                let stored = self.host.get_brief("packages", &self.host.own(package))?.found();
                packages.insert(package.to_owned(), stored.unwrap_or_default());
            }
            let inherited = self.inherited(&name, revision, &stored, &packages[package].parameters)?;
            self.named.apps.extend(is_app(&stored).then(|| name.clone()));
            match is_app(&stored) {
                true => self.app(&name, stored, &inherited)?,
                false => self.action(&name, stored, &inherited)?,
            }
        }
        self.sequences(sequences)
    }

    /// The parameters of its package that the action does not set itself. OpenWhisk merges the two, so there an equal value
    /// of its own shows only through a binding that overrides the package's.
    fn inherited(
        &mut self,
        name: &str,
        revision: Option<u64>,
        stored: &Stored,
        of_package: &[Parameter],
    ) -> Result<Vec<Parameter>, Error> {
        let ((package, action), mut inherited) = (split_package(name), of_package.to_vec());
        let host = self.host;
        let route_to = |name: &str| {
            let route = host::route("actions", &host.own(name)).query("code", false);
            revision.into_iter().fold(route, |route, revision| route.query("version", format!("r{revision}")))
        };
        if host.shows_own_parameters {
            self.remove_own(&mut inherited, route_to(name))?;
            return Ok(inherited);
        }
        let mut undecided: Vec<&Parameter> = of_package.iter().filter(|it| stored.parameters.contains(it)).collect();
        for (binding, keys) in self.bindings.get(package).cloned().unwrap_or_default() {
            let overridden: Vec<&Parameter> = undecided.extract_if(.., |it| keys.contains(&it.key)).collect();
            if overridden.is_empty() {
                continue;
            }
            match host.get(&route_to(&format!("{binding}/{action}")))?.found() {
                Some(bound) => inherited.retain(|it| !(overridden.contains(&it) && bound.parameters.contains(it))),
                None => self.lose(Omission::Values, format!(
                    "action {name} cannot be read through the binding {binding}, whose inputs may now override its own"
                )),
            }
        }
        Ok(inherited)
    }

    /// The stable version of the action, with its revision, if it has a canary, which a manifest cannot express; otherwise `current`.
    fn stable_or(&mut self, name: &str, current: Stored) -> Result<(Stored, Option<u64>), Error> {
        let action = self.host.own(name);
        let Some(Canary { candidate, stable }) = self.host.canary(&action)? else { return Ok((current, None)) };
        let route = host::route("actions", &action).query("version", format!("r{}", stable.revision));
        let (written, outcome) = match self.host.get(&route)?.found() {
            Some(stored) => ((stored, Some(stable.revision)), "the stable version was written, without the candidate"),
            None => ((current, None), "the candidate was written, because the stable version cannot be read"),
        };
        self.lose(
            Omission::Canaries,
            format!(
                "action {name} has a canary (candidate {} at {}%, stable version {}): {outcome}",
                candidate.version, candidate.weight, stable.version
            ),
        );
        Ok(written)
    }

    fn action(&mut self, name: &str, mut stored: Stored, inherited: &[Parameter]) -> Result<(), Error> {
        let (mut action, exec) = (Mapping::default(), &stored.exec);
        let (kind, image) = (exec["kind"].as_str().unwrap_or_default(), exec["image"].as_str());
        match exec["code"].as_str() {
            Some(code) => self.code(&mut action, name, code, &stored)?,
            None if image.is_some() && exec["binary"] != true => {}
            None => {
                self.omit(EntityKind::Action, name, "the host did not return its code");
                return Ok(());
            }
        }
        match image {
            Some(image) if is_uploaded(image) => {
                action.set("image-archive", self.folder.write_image(name, &stored, &self.host.client)?);
            }
            Some(image) => action.set("docker", escape(image)),
            None => action.set("runtime", escape(kind)),
        }
        if let Some(main) = exec["main"].as_str() {
            action.set("main", escape(main));
        }
        // Without the annotation an action gets the key, but a new action is created with `false`.
        if !stored.annotations.iter().any(|annotation| annotation.key == PROVIDE_API_KEY) {
            let value = RawJson::checked("true");
            stored.annotations.push(Parameter {
                key: PROVIDE_API_KEY.to_owned(),
                value,
                init: false,
                encryption: None,
            });
        }
        abbreviate(&mut action, &mut stored);
        set_build_inputs(&mut action, &stored);
        let mut limits = Mapping::default();
        for limit in &LIMITS {
            // wskdeploy lacks `concurrency`, so it is written only where it matters.
            if let Some(value) = stored.limits[limit.member].as_u64().filter(|n| (limit.key, *n) != ("concurrency", 1))
            {
                limits.set(limit.key, value);
            }
        }
        action.section("limits", limits);
        self.describe(&mut action, &format!("action {name}"), &stored, inherited);
        let (package, name) = split_package(name);
        self.add(EntityKind::Action, package, name, action);
        Ok(())
    }

    /// Stores `code` in a form from which a deployment produces the same code.
    fn code(&mut self, action: &mut Mapping, name: &str, code: &str, stored: &Stored) -> Result<(), Error> {
        let (kind, binary) = (stored.exec["kind"].as_str().unwrap_or_default(), stored.exec["binary"] == true);
        let is_built = stored.annotation_map().get(BUILT_ANNOTATION).is_some_and(build::has_output);
        let (bytes, extension) = match source::unpack(kind, code, binary) {
            Ok((bytes, _)) if is_built && !binary && kind.starts_with("nodejs:") => (bytes, ".ts".to_owned()),
            Ok((bytes, extension)) if binary == matches!(bytes[..], [b'P', b'K', 3, 4, ..] | [0x1f, 0x8b, ..]) => {
                (bytes, extension)
            }
            // Hosts decode any text that is base64.
            _ => (code.into(), ".base64".to_owned()),
        };
        // Reading a file would normalize these.
        if code.starts_with(['\u{feff}', '\x7f'])
            || code.starts_with("PK\x03")
            || code.starts_with("#!") && code.contains('\r')
        {
            action.set("code", code);
            return Ok(());
        }
        let segments: Vec<&str> = ["actions"].into_iter().chain(name.split('/')).collect();
        let file = self.folder.unique_path(&segments, &extension);
        self.folder.write_code(&file, &bytes, &self.host.client)?;
        action.set("function", file);
        Ok(())
    }

    fn sequences(&mut self, sequences: Vec<(String, Stored)>) -> Result<(), Error> {
        let mut complete = Vec::new();
        'sequences: for (name, stored) in sequences {
            let mut components = Vec::new();
            for text in stored.exec["components"].as_array().into_iter().flatten() {
                let text = text.as_str().unwrap_or_default();
                match Name::parse(text) {
                    Ok(component) if !self.is_missing("actions", &component)? => components.push(component),
                    _ => {
                        let reason = format!("{text} is missing from its steps {}", stored.exec["components"]);
                        self.omit(EntityKind::Sequence, &name, &reason);
                        continue 'sequences;
                    }
                }
            }
            complete.push((name, stored, components));
        }
        // Leaving a sequence out breaks those that contain it.
        while let Some(index) = complete
            .iter()
            .position(|(_, _, components)| components.iter().any(|step| self.is_omitted("actions", step)))
        {
            let (name, stored, _) = complete.remove(index);
            let reason = format!("one of its steps {} was left out", stored.exec["components"]);
            self.omit(EntityKind::Sequence, &name, &reason);
        }
        for (name, mut stored, components) in complete {
            let (owner, (package, name)) = (format!("sequence {name}"), split_package(&name));
            let components: Vec<String> = components.iter().map(|step| self.reference(&owner, package, step)).collect();
            let mut sequence = Mapping::default();
            sequence.set("actions", components.join(", "));
            abbreviate(&mut sequence, &mut stored);
            sequence.section("annotations", self.annotations(&owner, &stored));
            self.add(EntityKind::Sequence, package, name, sequence);
        }
        Ok(())
    }
}

/// Replaces the annotations that `web` stands for with that key, and drops those that hosts and deployments add by default.
fn abbreviate(action: &mut Mapping, stored: &mut Stored) {
    let annotations = stored.annotation_map();
    stored.annotations.retain(|annotation| annotation.key != PROVIDE_API_KEY || annotation.json() != false);
    match WEB_ANNOTATIONS.map(|key| annotations.get(key)?.as_bool()) {
        [Some(true), Some(false), Some(true)] => action.set("web", true),
        [Some(true), Some(true), Some(true)] => action.set("web", "raw"),
        _ => return,
    }
    stored.annotations.retain(|annotation| annotation.key != WEB_STRICT || annotation.json() != true);
    stored.annotations.retain(|annotation| !WEB_ANNOTATIONS.contains(&annotation.key.as_str()));
}
