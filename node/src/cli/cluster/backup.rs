//! `whisp cluster backup`, `whisp cluster restore`.

use std::{
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use raft_store::backup::Reader;
use serde_json::json;
use whisp_client::progress::Progress;

use super::{interrupt::OnInterrupt, offline_report};
use crate::{
    backup::{self, Selection, encryption::Identities},
    cli::{CliError, Target, client, print, print_text},
    config::DEFAULT_DATA_DIR,
};

/// Interval between progress messages, when there is no terminal for a bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const NOT_WRITTEN: &str = "no backup was written";

#[derive(Debug, clap::Args)]
pub struct Backup {
    /// Backup file to create, which must not exist, or to verify
    file: PathBuf,
    /// Read the data directory of a stopped node, without changing it, and list what that node lacks
    #[arg(long)]
    offline: bool,
    /// Data directories of further stopped nodes of the cluster; each Raft group is read from the newest replica
    #[arg(long, value_name = "DIR", num_args = 1.., requires = "offline", conflicts_with = "verify")]
    merge: Vec<PathBuf>,
    /// Check that an existing file is a complete and intact backup; needs no node
    #[arg(long, conflicts_with_all = ["offline", "without_shards"])]
    verify: bool,
    /// File with the private key of an encrypted backup
    #[arg(long, value_name = "FILE", requires = "verify", conflicts_with_all = ["offline", "without_shards"])]
    identity: Option<PathBuf>,
    /// Omit these shards, with their state and activations; --offline can save a shard that has a replica left
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    without_shards: Vec<u16>,
    /// Include the packages of downloaded toolchains, so that a restore needs no channel
    #[arg(long, conflicts_with = "verify")]
    toolchains: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// File written by `whisp cluster backup`, or a scheduled backup
    file: PathBuf,
    /// File with the private key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Data directory of the new cluster's first node; it must be empty or absent
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
}

impl Backup {
    pub fn run(self) -> Result<(), CliError> {
        match self {
            Self { verify: true, .. } => self.verify(),
            Self { offline: true, .. } => self.take_offline(),
            _ => self.take(),
        }
    }

    fn take(self) -> Result<(), CliError> {
        let Self { file, without_shards, toolchains, target, .. } = self;
        let bytes = create(&file, |out, _| {
            let stream = client::stream(&target, "/backup", &Selection { without_shards, toolchains })?;
            Ok(receive(stream, out, Transfer::begin(None, !target.json))?)
        })?;
        print(&target, &written(&file, bytes), &json!({ "file": file, "bytes": bytes }))
    }

    fn take_offline(self) -> Result<(), CliError> {
        let Self { file, merge, without_shards, toolchains, target, .. } = self;
        let selection = Selection { without_shards, toolchains };
        let data_dirs = [vec![target.data_dir.clone()], merge].concat();
        if target.remote.is_some() {
            return Err(CliError::Usage("--offline reads a directory on this machine; pass --data-dir".to_owned()));
        }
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
            Ok(backup::offline::take(&data_dirs, scratch.path(), &selection, &mut out, tell)?)
        })?;
        let text = [vec![written(&file, report.bytes)], offline_report::lines(&report)].concat().join("\n");
        let mut json = json!(report);
        json["file"] = json!(file.to_string_lossy());
        print(&target, &text, &json)?;
        eprintln!("whisp: warning: {}", offline_report::WARNING);
        Ok(())
    }

    fn verify(self) -> Result<(), CliError> {
        let Self { file, identity, target, .. } = self;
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

fn written(file: &Path, bytes: u64) -> String {
    format!("{}: {}, contains secrets", file.display(), mb(bytes))
}

fn identities(file: Option<&Path>) -> anyhow::Result<Identities> {
    file.map_or_else(|| Ok(Identities::default()), Identities::read)
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Restore {
    pub fn run(self) -> Result<(), CliError> {
        let keys = identities(self.identity.as_deref())?;
        let size = self.file.metadata().ok().map(|metadata| metadata.len());
        let mut progress = Transfer::begin(size, true);
        let report = &mut |phase: &str, bytes| progress.report(phase, bytes);
        let omitted = backup::restore_with(&self.file, &keys, &self.data_dir, report)
            .map_err(|error| CliError::Failed(error.into()))?;
        drop(progress);
        let (file, dir) = (self.file.display(), self.data_dir.display());
        let note = note_omitted(&omitted);
        print_text(&format!("restored {file} into {dir}; start the new cluster's first node on that directory{note}"))
    }
}

/// Lets `write` fill a temporary file that only its owner can read, and renames that once it is complete and synced.
pub(super) fn create<T>(
    file: &Path,
    write: impl FnOnce(&File, &OnInterrupt) -> Result<T, CliError>,
) -> Result<T, CliError> {
    if file.exists() {
        return Err(CliError::Refused(format!("{} already exists; refusing to overwrite it", file.display())));
    }
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = PathBuf::from(unfinished);
    let named = || format!("cannot write {}", unfinished.display());
    let on_interrupt = OnInterrupt::listen()?;
    let out = on_interrupt.register(|| {
        let out = File::options().write(true).create(true).truncate(false).mode(0o600).open(&unfinished);
        let out = out.with_context(named)?;
        if out.try_lock().is_err() {
            return Err(CliError::Refused(format!("another backup is writing to {}", unfinished.display())));
        }
        Ok((unfinished.clone(), out))
    })?;
    let written = (|| {
        // Overwrite whatever a killed backup left.
        out.set_len(0).and_then(|()| out.set_permissions(Permissions::from_mode(0o600))).with_context(named)?;
        let outcome = write(&out, &on_interrupt)?;
        out.sync_all().and_then(|()| fs::rename(&unfinished, file)).with_context(named)?;
        File::open(folder_of(file)).and_then(|folder| folder.sync_all()).with_context(named)?;
        Ok(outcome)
    })();
    if written.is_err() {
        // A partial backup is useless and may be large.
        let _ = fs::remove_file(&unfinished);
    }
    written
}

/// Copies a backup, verifying each part. Returns its size.
fn receive(from: impl Read, to: &File, mut progress: Transfer) -> anyhow::Result<u64> {
    let (_, mut reader) = Reader::open(Tee { from, to }).context(NOT_WRITTEN)?;
    while reader.next_part().context(NOT_WRITTEN)?.is_some() {
        progress.report("written", reader.bytes());
    }
    Ok(reader.bytes())
}

/// A reader that copies everything it reads to a writer.
struct Tee<R, W> {
    from: R,
    to: W,
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(bytes)?;
        self.to.write_all(&bytes[..length])?;
        Ok(length)
    }
}

/// Shows progress on stderr: as a bar on a terminal, and otherwise as rate-limited messages for a log.
struct Transfer {
    bar: Progress,
    last_message: Instant,
}

impl Transfer {
    fn begin(total: Option<u64>, with_bar: bool) -> Self {
        Self { bar: Progress::bytes("starting", total, with_bar), last_message: Instant::now() }
    }

    /// `phase` is a past participle, such as `written`.
    fn report(&mut self, phase: &str, bytes: u64) {
        if self.bar.is_visible() {
            self.bar.set_label(phase);
            self.bar.set_position(bytes);
        } else if self.last_message.elapsed() >= PROGRESS_INTERVAL {
            self.last_message = Instant::now();
            eprintln!("whisp: {} {phase}", mb(bytes));
        }
    }
}

fn mb(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}
