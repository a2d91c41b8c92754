//! Placement labels. Nodes gossip theirs, and an action runs on a node that has its label.
//!
//! The label is usually the kind. That would mislead for many built versions: compiled Java runs on a node without the
//! image of `java:8`, and not in that image. Their labels have no colon, so no release takes them for kinds.

use protocol::{built::BuildRecord, entity::Action, toolchain::Tool};
use whisp_public_api::languages::{TOOLS, facts};

use crate::built::{has_own_runtime, interpreter_of};

/// Alone, the label of a version that needs only the sandbox. What it needs of the host follows after a slash.
const BUILT: &str = "built";

/// The label of `action`, if it differs from the kind.
pub fn built_label(action: &Action) -> Option<String> {
    label(&BuildRecord::of(action)?, action.exec.kind())
}

fn label(record: &BuildRecord, kind: &str) -> Option<String> {
    let mut pins = record.toolchains.iter().filter(|pin| pin.at_runtime);
    if has_own_runtime(record, kind) {
        let of_host = pins.find(|pin| pin.packages.is_empty() && facts(pin.tool).binds_to_host);
        return Some(of_host.map_or_else(|| BUILT.to_owned(), |pin| with_host(pin.tool.as_str())));
    }
    // An image has neither a second toolchain nor the interpreter that a virtual environment links to.
    let needs_sandbox =
        record.env.contains_key("VIRTUAL_ENV") || pins.any(|pin| Some(pin.tool) != interpreter_of(kind));
    needs_sandbox.then(|| with_host(kind))
}

/// The labels of a node that builds, and runs `kinds`.
pub(crate) fn of_builder(kinds: &[String], is_on_host: impl Fn(Tool) -> bool) -> Vec<String> {
    let tools = TOOLS
        .iter()
        .filter(|tool| facts(**tool).binds_to_host && is_on_host(**tool))
        .map(|tool| with_host(tool.as_str()));
    let interpreters = kinds.iter().filter(|kind| interpreter_of(kind).is_some()).map(|kind| with_host(kind));
    kinds.iter().cloned().chain([BUILT.to_owned()]).chain(tools).chain(interpreters).collect()
}

/// What a node must have for `label`, in words. `None` if the label is a kind.
pub fn requirement(label: &str) -> Option<String> {
    if label == BUILT {
        return Some("the process backend with its sandbox".to_owned());
    }
    let needed = label.strip_prefix(BUILT)?.strip_prefix('/')?;
    Some(format!("the process backend and an installation of {}", needed.replace('/', " ")))
}

/// The kind of Node.js or Python whose interpreter a node needs for `label`.
pub fn interpreted_kind(label: &str) -> Option<String> {
    let needed = label.strip_prefix(BUILT).and_then(|rest| rest.strip_prefix('/')).unwrap_or(label);
    Some(needed.replace('/', ":")).filter(|kind| interpreter_of(kind).is_some())
}

fn with_host(tool_or_kind: &str) -> String {
    format!("{BUILT}/{}", tool_or_kind.replace(':', "/"))
}

#[cfg(test)]
mod tests {
    use protocol::toolchain::{CondaPackage, PinnedToolchain};

    use super::*;

    #[test]
    fn a_label_names_what_a_version_needs_of_the_host() {
        for (kind, tool, packages, expected) in [
            ("go:1.20", Tool::Go, 0, Some("built")),
            ("java:8", Tool::Java, 0, Some("built/java")),
            ("java:8", Tool::Java, 1, Some("built")),
            ("blackbox", Tool::Java, 0, Some("built/java")),
            ("nodejs:24", Tool::NodeJs, 1, Some("built")),
            ("nodejs:20", Tool::NodeJs, 0, None),
            ("nodejs:20", Tool::Bun, 1, Some("built/nodejs/20")),
        ] {
            let packages = vec![CondaPackage { path: String::new(), sha256: String::new(), size: 0 }; packages];
            let pin = PinnedToolchain {
                tool,
                version: "1".to_owned(),
                at_runtime: tool != Tool::Go,
                packages,
                programs: Vec::new(),
            };
            let record = BuildRecord { toolchains: vec![pin], ..BuildRecord::default() };
            assert_eq!(label(&record, kind).as_deref(), expected, "{kind} {tool:?}");
        }
        assert_eq!(label(&BuildRecord::default(), "java:8"), None);
        assert_eq!(requirement("builtin:1"), None);
    }
}
