//! Reads a text file of a project.

use std::path::Path;

use whisp_client::text;

use crate::problem::{Location, Problem};

const MAX_FILE_BYTES: u64 = 32 << 20;

pub(crate) fn read_text(path: &Path, name: &str) -> Result<String, Problem> {
    text::read(path, MAX_FILE_BYTES).map_err(|error| Location::whole(name).problem(error.to_string()))
}
