//! Checks of the data directory or, if it does not exist yet, of the directory in which it would be created.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use protocol::ByteSize;
use rustix::fs::Access;
use whisp_cluster::raft::GroupTimers;

use super::{report::Report, scratch::Scratch};
use crate::{backup, config::NodeConfig, node::NodeError};

const CHECK: &str = "data directory";
/// Free space beyond `min_free_disk` below which a node soon refuses writes: its own reserve takes 96 MB.
const HEADROOM: ByteSize = ByteSize::mib(512);
/// The fsync measurement ends after this many samples, or after [`FSYNC_BUDGET`] with at least three.
const FSYNC_SAMPLES: usize = 15;
const FSYNC_BUDGET: Duration = Duration::from_secs(1);

/// What later checks need.
pub(super) struct Storage {
    /// On the data directory's file system if possible, so that its mount options apply to the trial actions too.
    pub scratch: Option<Scratch>,
    /// Median fsync latency; zero if unknown.
    pub fsync: Duration,
}

pub(super) fn check(config: &NodeConfig, timers: GroupTimers, report: &mut Report) -> Storage {
    let scratch = match writable(&config.data_dir) {
        Ok(scratch) => scratch,
        Err(problem) => {
            let fix = "choose another --data-dir, or make this one a directory that belongs to the node's user";
            report.error(CHECK, problem, fix);
            let temporary = std::env::temp_dir();
            let scratch = Scratch::create_in(&temporary).inspect_err(|error| {
                let problem = format!("not checked: cannot write to {}: {error}", temporary.display());
                report.warning("back end", problem, "set TMPDIR to a writable directory");
            });
            return Storage { scratch: scratch.ok(), fsync: Duration::ZERO };
        }
    };
    contents(&config.data_dir, report);
    if let Err(error) = file_system(scratch.path(), report).and_then(|()| space(scratch.path(), config, report)) {
        report.error(CHECK, format!("cannot query its file system: {error}"), "choose another --data-dir");
    }
    let fsync = match measure_fsync(scratch.path()) {
        Ok(latency) => {
            judge_fsync(latency, timers, report);
            latency
        }
        Err(error) => {
            let fix = "free some space or repair the disk, or choose another --data-dir";
            report.error("fsync", format!("cannot write and sync a file: {error}"), fix);
            Duration::ZERO
        }
    };
    Storage { scratch: Some(scratch), fsync }
}

/// Creates the scratch directory in `data_dir` or its nearest existing ancestor, which proves that a node could write.
fn writable(data_dir: &Path) -> Result<Scratch, String> {
    let absolute = std::path::absolute(data_dir).map_err(|error| format!("{data_dir:?} is not usable: {error}"))?;
    let existing = absolute.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(&absolute);
    if !existing.is_dir() {
        return Err(format!("{} is not a directory", existing.display()));
    }
    let unwritable = |path: &Path, error: io::Error| format!("cannot write to {}: {error}", path.display());
    // A single start as root leaves a store that the node's own user cannot open.
    let store = absolute.join("store");
    if store.exists() {
        let access = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
        rustix::fs::access(&store, access).map_err(|error| unwritable(&store, error.into()))?;
    }
    Scratch::create_in(existing).map_err(|error| unwritable(existing, error))
}

fn contents(data_dir: &Path, report: &mut Report) {
    let (dir, user) = (data_dir.display(), rustix::process::geteuid().as_raw());
    match data_dir.metadata() {
        Err(_) => report.ok(CHECK, format!("{dir} does not exist yet and can be created")),
        Ok(_) if data_dir.join(backup::UNFINISHED).exists() => report.error(
            CHECK,
            NodeError::HalfRestored(dir.to_string()).to_string(),
            "complete the restore before starting a node",
        ),
        Ok(metadata) if metadata.uid() != user && metadata.uid() != 0 => report.warning(
            CHECK,
            format!("{dir} belongs to uid {}, but these findings are for uid {user}", metadata.uid()),
            "run doctor as the node's user",
        ),
        Ok(_) => report.ok(CHECK, format!("{dir} is writable")),
    }
}

/// Source of the numbers: Linux `include/uapi/linux/magic.h`.
fn file_system(dir: &Path, report: &mut Report) -> io::Result<()> {
    const VOLATILE: &str = "loses all data at a reboot";
    const SHARED: &str = "may not honor fsync and file locks, on which the store depends";
    let fix = "put the data directory on a local disk with ext4, XFS, Btrfs or ZFS";
    let (name, problem) = match rustix::fs::statfs(dir)?.f_type as u32 {
        0xEF53 => ("ext4", None),
        0x5846_5342 => ("XFS", None),
        0x9123_683E => ("Btrfs", None),
        0x2FC1_2FC1 => ("ZFS", None),
        0x0102_1994 => ("tmpfs", Some(VOLATILE)),
        0x8584_58F6 => ("ramfs", Some(VOLATILE)),
        0x794C_7630 => ("overlayfs", Some("is usually deleted with its container")),
        0x6969 => ("NFS", Some(SHARED)),
        0x517B | 0xFF53_4D42 | 0xFE53_4D42 => ("SMB", Some(SHARED)),
        0x0102_1997 => ("9p", Some(SHARED)),
        0x6573_5546 => ("FUSE", Some(SHARED)),
        0x4D44 | 0x2011_BAB0 => {
            report.error("file system", "FAT cannot hold the admin socket or file permissions", fix);
            return Ok(());
        }
        other => {
            report.ok("file system", format!("type {other:#x}"));
            return Ok(());
        }
    };
    match problem {
        Some(problem) => report.warning("file system", format!("{name} {problem}"), fix),
        None => report.ok("file system", name),
    }
    Ok(())
}

fn space(dir: &Path, config: &NodeConfig, report: &mut Report) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = ByteSize(disk.f_bavail.saturating_mul(disk.f_frsize));
    let (free_mb, min_mb) = (free.as_mib(), config.min_free_disk.as_mib());
    let fix = "free some space, or choose another --data-dir";
    if free < config.min_free_disk {
        let problem = format!("{free_mb} MB free; a node refuses writes below {min_mb} MB (min_free_disk)");
        report.error("disk space", problem, fix);
    } else if free_mb < min_mb + HEADROOM.as_mib() {
        report.warning("disk space", format!("only {free_mb} MB free; min_free_disk is {min_mb} MB"), fix);
    } else {
        report.ok("disk space", format!("{free_mb} MB free"));
    }
    Ok(())
}

/// The median time to append a block and sync it, as the write-ahead log does.
fn measure_fsync(dir: &Path) -> io::Result<Duration> {
    let mut file = File::create(dir.join("fsync"))?;
    let (began, mut samples) = (Instant::now(), Vec::new());
    while samples.len() < 3 || (samples.len() < FSYNC_SAMPLES && began.elapsed() < FSYNC_BUDGET) {
        let sample_began = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        samples.push(sample_began.elapsed());
    }
    samples.sort_unstable();
    Ok(samples[samples.len() / 2])
}

fn judge_fsync(latency: Duration, timers: GroupTimers, report: &mut Report) {
    match timers.latency_warning(Duration::ZERO, latency) {
        Some(warning) => report.relay("fsync", format!("too slow for a cluster: {warning}")),
        None => report.ok("fsync", format!("{latency:.1?}; the election timeout is {:?}", timers.meta.election_min)),
    }
}
