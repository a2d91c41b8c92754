//! The backup commands that need the store's code or the encryption: `--offline`, `--verify`, `restore`, `backup-key`.

use std::{collections::BTreeSet, fs::Permissions, io::Write, os::unix::fs::PermissionsExt, path::Path};

use anyhow::Context;
use serde_json::json;
use whisp_admin_api::BackupSelection;
use whisp_cli::{
    CliError,
    backup::{Backup, Restore, Transfer, create, folder_of, written},
    print, print_text,
};

use super::offline_report;
use crate::{
    backup,
    backup_encryption::{self as encryption, Identities},
};

pub fn take_offline(command: Backup) -> Result<(), CliError> {
    let Backup { file, merge, recipients, without_shards, toolchains, target, .. } = command;
    let selection = BackupSelection { without_shards, toolchains };
    let data_dirs = [vec![target.data_dir.clone()], merge].concat();
    if target.remote.is_some() {
        return Err(CliError::Usage("--offline reads a directory on this machine; pass --data-dir".to_owned()));
    }
    let recipients = encryption::parse_recipients(recipients.iter().map(String::as_str))
        .map_err(|reason| CliError::Usage(format!("--recipient: {reason}")))?;
    if let Ok(folder) = folder_of(&file).canonicalize()
        && data_dirs.iter().any(|dir| dir.canonicalize().is_ok_and(|dir| folder.starts_with(dir)))
    {
        return Err(CliError::Refused(format!(
            "{} is inside the data directory; choose another place",
            file.display()
        )));
    }
    let report = create(&file, |mut out, on_interrupt| {
        let scratch = on_interrupt.register(|| {
            let private = Permissions::from_mode(0o700);
            let directory = tempfile::Builder::new().prefix("whisp-backup-").permissions(private).tempdir();
            directory.map(|directory| (directory.path().to_owned(), directory))
        });
        let scratch = scratch.context("cannot create a temporary directory; set TMPDIR to a writable one")?;
        let mut progress = Transfer::begin(None, !target.json);
        let tell = &mut |bytes| progress.report("written", bytes);
        Ok(backup::offline::take(&data_dirs, scratch.path(), &selection, &recipients, &mut out, tell)?)
    })?;
    let text =
        [vec![written(&file, report.bytes, report.encrypted)], offline_report::lines(&report)].concat().join("\n");
    let mut json = json!(report);
    json["file"] = json!(file.to_string_lossy());
    print(&target, &text, &json)?;
    eprintln!("whisp: warning: {}", offline_report::warning(data_dirs.len()));
    Ok(())
}

pub fn verify(command: Backup) -> Result<(), CliError> {
    let Backup { file, identity, target, .. } = command;
    let (keys, bytes) = (identities(identity.as_deref())?, file.metadata().ok().map(|metadata| metadata.len()));
    let mut progress = Transfer::begin(bytes, !target.json);
    let contents = backup::verify(&file, &keys, &mut |phase, bytes| progress.report(phase, bytes));
    let contents = contents.map_err(|error| CliError::Failed(error.into()))?;
    drop(progress);
    let (taken, level) = (format!("{:.0}", backup::schedule::time(contents.taken_ms)), contents.level);
    let (name, shards, blobs) = (file.to_string_lossy(), &contents.shards, contents.code_blobs);
    let text = format!(
        "{name} is intact: taken {taken}, feature level {level}, shards: {}, code blobs: {blobs}{}",
        shards.len(),
        note_omitted(&contents.omitted_toolchains)
    );
    let json = json!({
        "file": name, "bytes": bytes, "taken": taken, "level": level, "shards": shards, "code_blobs": blobs,
        "omitted_toolchains": contents.omitted_toolchains,
    });
    print(&target, &text, &json)
}

pub fn restore(command: Restore) -> Result<(), CliError> {
    let keys = identities(command.identity.as_deref())?;
    let size = command.file.metadata().ok().map(|metadata| metadata.len());
    let mut progress = Transfer::begin(size, true);
    let report = &mut |phase: &str, bytes| progress.report(phase, bytes);
    let omitted = backup::restore_with(&command.file, &keys, &command.data_dir, report)
        .map_err(|error| CliError::Failed(error.into()))?;
    drop(progress);
    let (file, dir) = (command.file.display(), command.data_dir.display());
    let note = note_omitted(&omitted);
    print_text(&format!("restored {file} into {dir}; start the new cluster's first node on that directory{note}"))
}

pub fn create_key(file: &Path) -> Result<(), CliError> {
    let (identity, recipient) = encryption::generate();
    let named = || format!("cannot write {}", file.display());
    create(file, |mut out, _| Ok(out.write_all(identity.as_bytes()).with_context(named)?))?;
    print_text(&recipient.to_string())
}

/// A further line of output, if a backup lacks `toolchains`.
fn note_omitted(toolchains: &BTreeSet<String>) -> String {
    if toolchains.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = toolchains.iter().map(String::as_str).collect();
    format!(
        "\ntoolchains that are not in the backup: {}; a restored node downloads the same packages, and `whisp status` \
         names those that it cannot get",
        names.join(", ")
    )
}

fn identities(file: Option<&Path>) -> anyhow::Result<Identities> {
    file.map_or_else(|| Ok(Identities::default()), Identities::read)
}
