//! Recognizes the project files of other platforms that are built on OpenWhisk.

use crate::yaml::{Content, Node};

pub(crate) struct Format {
    /// The file's usual name.
    pub file: &'static str,
    platform: &'static str,
    next_step: &'static str,
    matches: fn(&Node) -> bool,
}

pub(crate) static FORMATS: [Format; 2] = [
    Format {
        file: "app.config.yaml",
        platform: "Adobe App Builder",
        next_step: "copy the `packages` under its `runtimeManifest` to the top of a manifest.yaml",
        matches: |top| {
            let owner = member(top, "application").unwrap_or(top);
            member(owner, "runtimeManifest").is_some()
                || member(top, "packages").or(member(top, "project")).is_none()
                    && (member(top, "extensions").is_some() || top.at.file.ends_with("app.config.yaml"))
        },
    },
    Format {
        file: "project.yml",
        platform: "DigitalOcean Functions",
        next_step: "write a manifest.yaml in which `packages` and their `actions` are mappings by name, and each action \
                    has a `function`",
        matches: |top| match member(top, "packages").map(|packages| &packages.content) {
            Some(Content::List(packages)) => packages.iter().any(|package| member(package, "name").is_some()),
            _ => false,
        },
    },
];

impl Format {
    /// The other platform's format that `manifest` has.
    pub(super) fn of(manifest: &Node) -> Option<&'static Self> {
        FORMATS.iter().find(|format| (format.matches)(manifest))
    }

    pub fn refusal(&self) -> String {
        format!("Whisp does not read the {} of {}; {}", self.file, self.platform, self.next_step)
    }
}

fn member<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    let Content::Map(entries) = &node.content else { return None };
    entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
}
