//! Divides a built project: installed files that the build left alone are the dependency layer, and the rest is code.
//!
//! The build's sandbox only names the layer's files. Another sandbox packs them from the cached installation, so a
//! build cannot put anything into a layer that a later build reuses.

use std::{
    collections::HashSet,
    io::{self, Write},
    path::Path,
};

use protocol::app::{App, Form};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::files::{self, Entry};

/// Which part of an installation is the layer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LayerSelection {
    /// The entries that the layer lacks, by their position in a walk of the installation.
    pub(crate) omitted: Vec<u32>,
    /// Whether the installation has files in `$WHISP_CACHE`, which the layer lacks too.
    pub(crate) has_cache: bool,
}

impl LayerSelection {
    /// More than the positions of the largest installation take.
    pub const MAX_BYTES: usize = 4 << 20;

    /// Identifies what is omitted. `None` if the layer is the whole installation.
    pub fn digest(&self) -> Option<String> {
        let positions: Vec<u8> = self.omitted.iter().flat_map(|position| position.to_le_bytes()).collect();
        (self.has_cache || !positions.is_empty()).then(|| hex::encode(&Sha256::digest(positions)[..16]))
    }

    /// Writes the end of a build's result: a newline, and `selection` on one line. `None` says that there is no layer.
    pub(crate) fn append(selection: Option<Self>, mut result: impl Write) -> io::Result<()> {
        result.write_all(format!("\n{}", serde_json::to_string(&selection)?).as_bytes())
    }

    /// Returns the length of the zip in a build's result, and the selection that follows it.
    ///
    /// # Errors
    /// If the result does not end with one.
    pub fn split(result: &[u8]) -> io::Result<(usize, Option<Self>)> {
        let start = memchr::memrchr(b'\n', result).filter(|start| result.len() - start <= Self::MAX_BYTES);
        let start = start.ok_or(io::ErrorKind::InvalidData)?;
        Ok((start, serde_json::from_slice(&result[start..])?))
    }

    pub(crate) fn apply(&self, installed: Vec<Entry>) -> Vec<Entry> {
        let omitted: HashSet<&u32> = self.omitted.iter().collect();
        (0..).zip(installed).filter(|(position, _)| !omitted.contains(position)).map(|(_, entry)| entry).collect()
    }
}

/// Recognizes the static files of `app`, which nodes serve from the zip of the code.
pub(crate) fn is_served_by(app: Option<&App>) -> impl Fn(&Entry) -> bool {
    let served = app.and_then(|app| files::normalize(Path::new(&app.files.as_ref()?.dir)));
    move |entry| served.as_ref().is_some_and(|dir| entry.path.starts_with(dir))
}

/// Returns the entries of the code and, if there is a layer, the positions of the `installed` entries that it lacks.
pub(crate) fn split(installed: &[Entry], built: Vec<Entry>, app: Option<&App>) -> (Vec<Entry>, Option<Vec<u32>>) {
    if app.is_some_and(|app| app.form == Form::Static) {
        return (built, None);
    }
    let is_served = is_served_by(app);
    let mut code = Vec::new();
    let mut in_layer = vec![false; installed.len()];
    // Both walks have the same order.
    let mut candidates = installed.iter().zip(&mut in_layer).peekable();
    for entry in &built {
        while candidates.next_if(|(candidate, _)| candidate.path < entry.path).is_some() {}
        match candidates.next_if(|(candidate, _)| *candidate == entry && !is_served(entry)) {
            Some((_, is_in_layer)) => *is_in_layer = true,
            None => code.push(entry.clone()),
        }
    }
    if !installed.iter().zip(&in_layer).any(|(entry, is_in_layer)| *is_in_layer && !entry.is_directory()) {
        return (built, None);
    }
    let omitted = (0..).zip(in_layer).filter_map(|(position, is_in_layer)| (!is_in_layer).then_some(position));
    (code, Some(omitted.collect()))
}
