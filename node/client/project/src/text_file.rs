//! Names and reads the text files of a project.

use std::path::Path;

use whisp_client::text;

use crate::{
    problem::{Location, Problem},
    yaml::{self, Node},
};

pub(crate) const MANIFESTS: [&str; 2] = ["manifest.yaml", "manifest.yml"];
pub(crate) const DEPLOYMENT_FILES: [&str; 2] = ["deployment.yaml", "deployment.yml"];
const MAX_FILE_BYTES: u64 = 32 << 20;

pub(crate) fn read_text(path: &Path, name: &str) -> Result<String, Problem> {
    text::read(path, MAX_FILE_BYTES).map_err(|error| Location::whole(name).problem(error.to_string()))
}

pub(crate) fn read_yaml(path: &Path) -> Result<Node, Problem> {
    let name = path.to_string_lossy();
    yaml::parse(&name, &read_text(path, &name)?)
}
