//! Matches the runtimes of a project's actions with the host's.

use std::collections::BTreeMap;

use protocol::entity::exec::CodeBody;
use serde::Deserialize;
use serde_json::Value;
use whisp_client::platform;
use whisp_plan::{FileTree, model::DeclaredRuntime, settings::family};

use super::{builds, plan::Planner};
use crate::project::{Action, Spec};

/// The kinds of a host, by family. Empty if the host does not list them.
#[derive(Default, Deserialize)]
pub(super) struct Runtimes(BTreeMap<String, Vec<Runtime>>);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Runtime {
    kind: String,
    default: bool,
    deprecated: bool,
    require_main: bool,
}

impl Runtimes {
    fn find(&self, kind: &str) -> Option<&Runtime> {
        match kind.strip_suffix(":default") {
            Some(family) => match self.0.get(family)?.as_slice() {
                [only] => Some(only),
                runtimes => runtimes.iter().find(|runtime| runtime.default),
            },
            None => self.0.values().flatten().find(|runtime| runtime.kind == kind),
        }
    }

    /// The default of the family, if `kind` is an older version that the host lacks or has deprecated.
    fn successor(&self, kind: &str) -> Option<&Runtime> {
        if self.find(kind).is_some_and(|runtime| !runtime.deprecated) {
            return None;
        }
        let default = self.default_for(kind)?;
        (version(kind)? < version(&default.kind)?).then_some(default)
    }

    fn default_for(&self, kind: &str) -> Option<&Runtime> {
        self.find(&format!("{}:default", family(kind))).filter(|runtime| !runtime.deprecated)
    }

    /// The kind that is sent for `kind`.
    pub fn current<'a>(&'a self, kind: &'a str) -> &'a str {
        self.successor(kind).map_or(kind, |runtime| runtime.kind.as_str())
    }

    /// The version that is stored for `kind`, if it is known.
    pub fn resolve<'a>(&'a self, kind: &'a str) -> &'a str {
        self.find(self.current(kind)).map_or(kind, |runtime| runtime.kind.as_str())
    }

    /// Why the host refuses `kind`, and the next step.
    fn refusal(&self, kind: &str) -> Option<String> {
        let usable = || {
            let runtimes = self.0.values().flatten().filter(|runtime| !runtime.deprecated);
            runtimes.map(|runtime| runtime.kind.as_str()).collect::<Vec<_>>().join(", ")
        };
        let (cause, setting) = match self.find(kind) {
            None if kind != "blackbox" && !self.0.is_empty() => (
                format!("the host has no runtime `{kind}`; it has {}", usable()),
                ", or have the host's operator add it to `[runtimes.interpreters]`",
            ),
            Some(runtime) if runtime.deprecated => {
                (format!("the runtime `{kind}` is deprecated; the host has {}", usable()), "")
            }
            _ => return None,
        };
        Some(match self.default_for(kind) {
            Some(_) => format!("{cause}; write `{}:default`{setting}", family(kind)),
            None => format!("{cause}; use one of these or `docker`"),
        })
    }
}

/// Orders `python:3`, `python:3.9` and `python:3.11`. `None` unless the version is numeric.
fn version(kind: &str) -> Option<Vec<u32>> {
    kind.split_once(':')?.1.split('.').map(|part| part.parse().ok()).collect()
}

/// Whether the host takes `code` for neither an archive, an executable nor a script.
fn is_source(code: &str) -> bool {
    !code.trim_start_matches('\u{feff}').starts_with("#!") && !CodeBody::new(code.to_owned()).binary
}

/// Why the function must not run on `resolved`, the default of its language. An app's plan applies its declaration.
fn unmet_declaration(action: &Action, resolved: &str) -> Option<String> {
    let folder =
        action.source.as_ref().filter(|_| action.app.is_none() && resolved != action.kind && !platform::is_wsk())?;
    DeclaredRuntime::of(&FileTree::folder(folder), &action.kind)?.check(resolved).err()
}

impl Planner<'_> {
    /// Reports each missing or replaced runtime once, at its first action. If `strict`, none is replaced.
    /// Only `wskdeploy` replaces a runtime by another version than it names.
    pub(super) fn check_runtimes(&mut self, limits: &Value, strict: bool) {
        let mut by_kind: BTreeMap<&str, Vec<&Action>> = BTreeMap::new();
        for entity in &self.project.entities {
            if let Spec::Action(action) = &entity.spec
                && !action.kind.is_empty()
            {
                by_kind.entry(&action.kind).or_default().push(action);
            }
        }
        for (kind, actions) in by_kind {
            let (at, count) = (&actions[0].kind_at, actions.len());
            let used = if count == 1 { "1 action".to_owned() } else { format!("{count} actions") };
            let may_replace =
                |by: &&Runtime| !strict && (platform::is_wsk() || by.kind.starts_with(&format!("{kind}.")));
            if let Some(successor) = self.runtimes.successor(kind).filter(may_replace) {
                let message = format!(
                    "the host does not run `{kind}`, so `{}` is used for {used}; test the code, then write `{}:default`",
                    successor.kind,
                    family(kind)
                );
                self.warnings.push(at.problem(message).to_string());
            } else if let Some(refusal) = self.runtimes.refusal(kind) {
                self.problems.push(at.problem(if count == 1 { refusal } else { format!("{refusal} ({used})") }));
                continue;
            }
            for action in actions {
                self.check_runtime(action, limits);
            }
        }
    }

    fn check_runtime(&mut self, action: &Action, limits: &Value) {
        let kinds = |member: &str| -> Vec<&str> {
            limits[member].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
        };
        let (kind, allowed) = (self.runtimes.resolve(&action.kind), kinds("allowedKinds"));
        let lacks_main = self.runtimes.find(kind).is_some_and(|runtime| runtime.require_main) && action.main.is_none();
        // A build finds the class in the source.
        let message = if lacks_main && !builds::request_for(action).is_some_and(|request| request.builds()) {
            format!("the runtime `{kind}` needs the key `main`")
        } else if !allowed.is_empty() && !self.runtimes.0.is_empty() && !allowed.contains(&kind) {
            format!("the namespace may not use the runtime `{kind}`, only {}", allowed.join(", "))
        } else if kinds("executableKinds").contains(&kind) && action.code.as_deref().is_some_and(is_source) {
            format!(
                "the host cannot compile source code for `{kind}`; build it, and set `function` to the executable or \
                 to an archive that holds it as `exec`"
            )
        } else if let Some(cause) = unmet_declaration(action, kind) {
            format!("{cause}; name the version that it needs in `runtime`")
        } else {
            return;
        };
        self.problems.push(action.kind_at.problem(message));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_older_version_takes_the_default() {
        let runtimes = Runtimes::deserialize(json!({
            "nodejs": [
                { "kind": "nodejs:6", "deprecated": true }, { "kind": "nodejs:18" }, { "kind": "nodejs:20", "default": true },
            ],
            "python": [{ "kind": "python:3.11" }],
            "php": [{ "kind": "php:7.4", "deprecated": true }],
        }))
        .unwrap();
        for (old, new) in [("nodejs:6", "nodejs:20"), ("nodejs:8", "nodejs:20"), ("python:3", "python:3.11")] {
            assert_eq!([runtimes.current(old), runtimes.resolve(old)], [new; 2]);
        }
        for kind in ["nodejs:18", "nodejs:default", "blackbox"] {
            assert_eq!((runtimes.current(kind), runtimes.refusal(kind)), (kind, None));
        }
        for kind in ["nodejs:22", "nodejs:2O", "python:3.12", "php:7.3", "php:7.4", "ruby:2.5"] {
            assert!(runtimes.current(kind) == kind && runtimes.refusal(kind).is_some(), "{kind}");
        }
    }

    #[test]
    fn scripts_and_archives_are_not_source() {
        assert_eq!(["package main\n", "#!/bin/sh\n", "UEsDBA=="].map(is_source), [true, false, false]);
    }
}
