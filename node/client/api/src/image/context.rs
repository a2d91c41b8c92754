//! Applies the filter of uploads to the context of an image's build. The builder reads the folder itself, so a secret
//! that it would copy stops the build.

use std::path::{Path, PathBuf};

use ignore::WalkBuilder;
use whisp_plan::{
    FileTree,
    recipe::{CopiedSources, DockerIgnore},
};

use super::{DockerBuild, shown};
use crate::{
    Error, platform,
    source::{IGNORE_FILE, filter::Filter, some, tokens::RegistryFile},
    text,
};

const MAX_IGNORE_BYTES: u64 = 1 << 20;
const DOCKER_IGNORE: &str = ".dockerignore";
/// The ignore files that Docker reads in a context, and those of Podman and Buildah, in the order of precedence.
pub(super) const OF_DOCKER: &[&str] = &[DOCKER_IGNORE];
pub(super) const OF_PODMAN: &[&str] = &[".containerignore", DOCKER_IGNORE];

impl DockerBuild {
    /// For a dry run, which does not know the builder.
    ///
    /// # Errors
    /// If the image would get a secret with any builder.
    pub fn check_context(&self) -> Result<(), Error> {
        self.check_context_with(OF_PODMAN).or_else(|_| self.check_context_with(OF_DOCKER))
    }

    pub(super) fn check_context_with(&self, ignore_files: &[&str]) -> Result<(), Error> {
        let mut own = self.file.clone().into_os_string();
        own.push(DOCKER_IGNORE);
        let mut lists = [PathBuf::from(own)].into_iter().chain(ignore_files.iter().map(|name| self.context.join(name)));
        let list = lists.find(|path| path.is_file());
        let rules =
            list.as_deref().map(|path| text::read_bytes(path, MAX_IGNORE_BYTES)).transpose()?.unwrap_or_default();
        // Builders read only UTF-8.
        let rules = DockerIgnore::new(".", String::from_utf8_lossy(&rules).trim_start_matches('\u{feff}'));
        let exposed = self.exposed(&rules)?;
        if exposed.is_empty() {
            return Ok(());
        }
        Err(Error::Usage(format!(
            "`{}` would copy keys or credentials into the image: {}; list them in {} and store their values as secrets, \
             or write `!NAME` in {} to copy one",
            shown(&self.file),
            some(exposed),
            shown(&list.unwrap_or_else(|| self.context.join(DOCKER_IGNORE))),
            shown(&self.context.join(IGNORE_FILE))
        )))
    }

    fn exposed(&self, rules: &DockerIgnore) -> Result<Vec<String>, Error> {
        let root = self.context.canonicalize().map_err(|error| Error::unreadable(&self.context, &error))?;
        let filter = Filter::of(&root)?;
        let beside = FileTree::folder(self.file.parent().unwrap_or(&root));
        let file = self.file.file_name().unwrap_or_default().to_string_lossy();
        let copied = CopiedSources::of(&beside, &file, self.target.clone());
        let has_tokens = |name: &str, path: &Path| {
            RegistryFile::of(name).is_some_and(|format| matches!(format.read_cleaned(path), Ok((_, true))))
        };
        let is_exposed = |name: &str, path: &Path| {
            copied.contains(name)
                && !rules.excludes(name)
                && (filter.withholds(name, path) || has_tokens(name, path) && !filter.confirms(name, path))
        };
        let mut walk = WalkBuilder::new(&root);
        walk.standard_filters(false)
            .filter_entry(|entry| !matches!(entry.file_name().to_str(), Some("node_modules" | ".git")));
        // A builder copies a link without its target, and cannot copy what is unreadable.
        let files = walk.build().flatten().filter(|entry| entry.file_type().is_some_and(|kind| kind.is_file()));
        let exposed = files.filter_map(|entry| {
            let name = platform::slashed(entry.path().strip_prefix(&root).ok()?);
            is_exposed(&name, entry.path()).then_some(name)
        });
        Ok(exposed.collect())
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use super::*;

    #[test]
    fn a_secret_that_would_be_copied_stops_the_build() {
        for (copy, (list, lines), exposed) in [
            (". .", (IGNORE_FILE, ".env"), ".env, src/id_rsa"),
            (". .", (DOCKER_IGNORE, ".env\r\nid_rsa"), "src/id_rsa"),
            (". .", (".containerignore", "*"), ".env, src/id_rsa"),
            ("./src/ /app", (IGNORE_FILE, ""), "src/id_rsa"),
            (". .", (DOCKER_IGNORE, "**/.env\n**/id_*"), ""),
            (". .", (IGNORE_FILE, "!.env\n!src/id_rsa"), ""),
            ("src/*.js /app", (IGNORE_FILE, ""), ""),
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join("src")).unwrap();
            let dockerfile = format!("FROM node\nCOPY {copy}\n");
            for (name, text) in [("Dockerfile", &*dockerfile), (".env", ""), ("src/id_rsa", ""), (list, lines)] {
                fs::write(folder.path().join(name), text).unwrap();
            }
            let build = DockerBuild::new(folder.path(), None, None, BTreeMap::new()).unwrap();
            let error = build.check_context_with(OF_DOCKER).err().map(|it| it.to_string()).unwrap_or_default();
            let named = error.split("image: ").nth(1).and_then(|rest| rest.split(';').next());
            assert_eq!(named.unwrap_or_default(), exposed, "COPY {copy} with {list}");
        }
    }
}
