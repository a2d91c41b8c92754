//! The keys for an image that the client uploads, which apps and actions share.

use std::{collections::BTreeMap, path::PathBuf};

use whisp_client::image::{DockerBuild, ImageSource, NO_BUILD_SECRETS, check_argument_name};

use super::{Purpose, Reader, fields::Fields, with_keys};
use crate::{
    bundle::FileUse,
    yaml::{Entry, Node, plain_value},
};

/// Each of these says in another way what runs.
const OTHER_RUNTIMES: [&str; 5] = ["image", "docker", "native", "runtime", "programs"];
const NOT_WITH_DOCKERFILE: [&str; 4] = ["image-archive", "code", "include", "exclude"];

impl<'n> Fields<'n> {
    /// The value of `dockerfile`, unless it is `false`.
    pub(super) fn dockerfile(&self) -> Option<&'n Node> {
        self.get("dockerfile").filter(|node| as_boolean(node) != Some(false))
    }

    pub(super) fn has_own_image(&self) -> bool {
        self.dockerfile().is_some() || self.get("image-archive").is_some()
    }
}

impl Reader<'_> {
    /// `folder` names the context of a Dockerfile, which is the manifest's folder by default.
    pub(super) fn own_image(&mut self, fields: &Fields<'_>, folder: Option<&Node>) -> Option<ImageSource> {
        self.check_image_keys(fields);
        if self.context.purpose == Purpose::Undeploy {
            return None;
        }
        let Some(node) = fields.dockerfile() else {
            let node = fields.get("image-archive")?;
            let path = self.private_path(node)?;
            return ImageSource::archive(&path).map_err(|error| self.error(&node.at, error.to_string())).ok();
        };
        let target = self.string(fields.get("target"));
        let arguments = self.build_arguments(fields.get("build-args"));
        let file = if as_boolean(node).is_some() { None } else { Some(self.private_path(node)?) };
        let folder = match folder {
            Some(node) => self.source_path(node)?,
            None => {
                self.reading.paths.push(self.context.root.to_owned());
                self.context.root.to_owned()
            }
        };
        let build = DockerBuild::new(&folder, file.as_deref(), target, arguments).map(Box::new);
        build.map(ImageSource::Dockerfile).map_err(|cause| self.error(&node.at, with_keys(&cause))).ok()
    }

    fn check_image_keys(&mut self, fields: &Fields<'_>) {
        for entry in ["dockerfile", "image-archive"].into_iter().filter_map(|key| fields.entry(key)) {
            if entry.value.is_null() {
                self.error(&entry.at, format!("`{}` has no value; name a file", entry.key));
            }
        }
        let mut refuse = |keys: &[&str], cause: &str| {
            for entry in keys.iter().filter_map(|key| fields.entry(key)) {
                self.error(&entry.at, format!("`{}` {cause}", entry.key));
            }
        };
        if fields.has_own_image() {
            refuse(&OTHER_RUNTIMES, "cannot be combined with `dockerfile` or `image-archive`; remove one");
        }
        if fields.dockerfile().is_none() {
            refuse(&["build-args", "target"], "needs `dockerfile`");
            return;
        }
        refuse(&NOT_WITH_DOCKERFILE, "cannot be combined with `dockerfile`; remove one");
        if let Some(node) = fields.get("build-secrets") {
            self.error(&node.at, with_keys(NO_BUILD_SECRETS));
        }
    }

    /// A file that no site of the project may publish.
    fn private_path(&mut self, node: &Node) -> Option<PathBuf> {
        let path = self.source_path(node)?;
        self.record_use(&path, FileUse::Configuration);
        Some(path)
    }

    fn build_arguments(&mut self, node: Option<&Node>) -> BTreeMap<String, Option<String>> {
        let mut arguments = BTreeMap::new();
        for Entry { key, at, value } in self.entries(node, "`build-args`") {
            if let Err(cause) = check_argument_name(key) {
                self.error(at, cause);
            } else if let Some(value) = self.string(Some(value)) {
                arguments.insert(key.clone(), Some(value));
            }
        }
        arguments
    }
}

fn as_boolean(node: &Node) -> Option<bool> {
    plain_value(node.text()?).as_bool()
}
