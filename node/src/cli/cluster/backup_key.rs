//! `whisp cluster backup-key`.

use std::{io::Write, path::PathBuf};

use anyhow::Context;

use super::backup::create;
use crate::{
    backup::encryption,
    cli::{CliError, print_text},
};

#[derive(Debug, clap::Args)]
pub struct BackupKey {
    /// File to create for the private key; must not exist
    file: PathBuf,
}

impl BackupKey {
    pub fn run(self) -> Result<(), CliError> {
        let (identity, recipient) = encryption::generate();
        let named = || format!("cannot write {}", self.file.display());
        create(&self.file, |mut out, _| Ok(out.write_all(identity.as_bytes()).with_context(named)?))?;
        print_text(&recipient.to_string())
    }
}
