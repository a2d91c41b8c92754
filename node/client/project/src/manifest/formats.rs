//! Recognizes project files: our own, and those of other platforms that are built on OpenWhisk.

use super::keys::APP_KEYS;
use crate::yaml::{Content, Entry, Node};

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
            let owner = top.member("application").unwrap_or(top);
            owner.member("runtimeManifest").is_some()
                || top.member("packages").or(top.member("project")).is_none()
                    && (top.member("extensions").is_some() || top.at.file.ends_with("app.config.yaml"))
        },
    },
    Format {
        file: "project.yml",
        platform: "DigitalOcean Functions",
        next_step: "write a manifest.yaml in which `packages` and their `actions` are mappings by name, and each action \
                    has a `function`",
        matches: |top| match top.member("packages").map(|packages| &packages.content) {
            Some(Content::List(packages)) => packages.iter().any(|package| package.member("name").is_some()),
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

/// Whether `document` is a manifest or a deployment file. The keys at the top do not tell, because lockfiles and a site's
/// data have `packages`, `apps` or `project` too.
pub(super) fn is_project_file(document: &Node) -> bool {
    const SECTIONS: [&str; 8] = ["inputs", "annotations", "actions", "sequences", "triggers", "rules", "apis", "apps"];
    const APP_SETTINGS: [&str; 7] = ["source", "static", "command", "env", "secrets", "access", "annotations"];
    let is_package = |entry: &Entry| {
        SECTIONS.iter().any(|key| !section(&entry.value, key).is_empty())
            || section(&entry.value, "dependencies").iter().any(|it| it.value.member("inputs").is_some())
    };
    let is_app = |entry: &Entry| {
        APP_SETTINGS.iter().any(|key| entry.value.member(key).is_some())
            && entry.value.entries().iter().all(|setting| APP_KEYS.contains(&setting.key.as_str()))
    };
    let declares =
        |node: &Node| section(node, "packages").iter().any(is_package) || section(node, "apps").iter().any(is_app);
    declares(document)
        || document.member("project").is_some_and(|project| declares(project) || !section(project, "inputs").is_empty())
}

fn section<'n>(node: &'n Node, key: &str) -> &'n [Entry] {
    node.member(key).map(Node::entries).unwrap_or_default()
}
