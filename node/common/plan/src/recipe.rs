//! A project's own description of its production setup: the Dockerfile, its start scripts and the Compose files.
//!
//! `location` finds the Dockerfile, and `dockerfile` evaluates it into a [`Recipe`]. `start` follows its command into
//! the project's scripts, and `settlement` lets that command decide what detection leaves open. `data_loss` and
//! `omissions` find what an app would lose of that setup, and of the files for other platforms.

mod compose;
mod data_loss;
mod dockerfile;
mod dockerignore;
mod implied_volumes;
mod instructions;
mod location;
mod omissions;
mod script;
mod settlement;
mod start;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

pub use self::{
    compose::{ComposeService, own_services},
    data_loss::DataSigns,
    dockerignore::{CopiedSources, DockerIgnore},
    location::{Location, find_dockerfile, locate},
    omissions::{Cure, Declarations, Omission},
    script::{commands, invocation},
    start::StartCommand,
    volumes::{is_data_loss, volume_warning},
};
pub(crate) use self::{settlement::settle, volumes::has_only_sqlite_volumes};
use crate::{
    FileTree, PlanRefusal,
    paths::{file_name, join, resolve},
};

/// The image that a Dockerfile describes, without what its base images add.
#[derive(Debug, Default)]
pub struct Recipe {
    pub location: Location,
    /// The `ENV` variables of the image.
    pub variables: BTreeMap<String, String>,
    /// The `ARG` defaults, and the variables of the stages that the image copies from.
    pub build_variables: BTreeMap<String, String>,
    /// The variables that the Dockerfile itself expands.
    pub expanded: BTreeSet<String>,
    pub steps: Vec<RunStep>,
    pub copies: Vec<CopiedPath>,
    workdir: String,
    /// `ENTRYPOINT` and `CMD` as one shell command.
    command: String,
    exposes_port: bool,
    volumes: Vec<String>,
}

/// A `RUN` instruction.
#[derive(Debug, Clone)]
pub struct RunStep {
    pub commands: Vec<String>,
    /// Whether it runs in the image itself, rather than in a stage that the image copies from.
    pub is_in_image: bool,
}

/// One source of a `COPY` or `ADD` instruction.
#[derive(Debug, Clone)]
pub struct CopiedPath {
    pub source: String,
    /// Absolute.
    pub destination: String,
}

impl Recipe {
    /// `None` if the project has no Dockerfile.
    ///
    /// # Errors
    /// If the Dockerfile cannot be read or parsed.
    pub fn of(tree: &FileTree) -> Result<Option<Self>, PlanRefusal> {
        locate(tree).map(|location| dockerfile::read(tree, location)).transpose()
    }

    /// The project's file that the image has at `path`.
    pub fn project_file(&self, tree: &FileTree, path: &str) -> Option<String> {
        let absolute = dockerfile::absolute(&self.workdir, path);
        let copied = self.copies.iter().rev().filter_map(|CopiedPath { source, destination }| {
            if [source, destination].iter().any(|it| file_name(it) == file_name(path)) {
                return Some(source.clone());
            }
            Some(join(source, absolute.strip_prefix(destination.trim_end_matches('/'))?.strip_prefix('/')?))
        });
        // A path in another stage begins with that stage's working directory.
        [path.to_owned()].into_iter().chain(copied).find_map(|candidate| {
            let starts = [0].into_iter().chain(candidate.match_indices('/').map(|(index, _)| index + 1));
            let starts = starts.take(if candidate.starts_with('/') { usize::MAX } else { 1 });
            starts.filter_map(|start| resolve(&self.location.context, &candidate[start..])).find(|it| tree.has(it))
        })
    }

    /// `word` without the image's working directory, which corresponds to the top of the project.
    pub fn relative<'a>(&self, word: &'a str) -> &'a str {
        word.strip_prefix(&self.workdir).and_then(|rest| rest.strip_prefix('/')).unwrap_or(word)
    }
}
