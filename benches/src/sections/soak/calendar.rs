//! Advances a node's wall clock by a day at a time. Records are kept for whole days, so none would expire otherwise.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use tokio::sync::{RwLock, RwLockReadGuard};

/// The real duration of a simulated day.
const DAY: Duration = Duration::from_secs(120);

pub(super) struct Calendar {
    library: PathBuf,
    /// The days that have passed, which the node maps into its memory.
    days_file: File,
    /// Keeps the clock from jumping past the deadline of a request.
    jump: RwLock<()>,
}

impl Calendar {
    /// Compiles `calendar.c` in `folder`.
    pub fn build(folder: &Path) -> anyhow::Result<Self> {
        let [source, library, days_path] = ["calendar.c", "calendar.so", "days"].map(|name| folder.join(name));
        fs::write(&source, include_str!("calendar.c"))?;
        let days_file = File::create(&days_path)?;
        days_file.write_all_at(&0u32.to_ne_bytes(), 0)?;
        let mut compiler = Command::new("cc");
        compiler.args(["-O1", "-shared", "-fPIC", &format!("-DDAYS_FILE={days_path:?}")]);
        compiler.arg("-o").arg(&library).arg(&source).arg("-ldl");
        ensure!(compiler.status().context("cannot run cc")?.success(), "cannot compile {}", source.display());
        Ok(Self { library, days_file, jump: RwLock::new(()) })
    }

    /// The variables that make a node follow this calendar, with one round of retention a day.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("WHISP_TEST_RETENTION_INTERVAL_SECONDS", DAY.as_secs().to_string()),
        ]
    }

    /// The clock does not jump while the guard exists.
    pub async fn hold(&self) -> RwLockReadGuard<'_, ()> {
        self.jump.read().await
    }

    /// Makes days pass until `end`, and returns their number.
    pub async fn run(&self, end: Instant) -> anyhow::Result<u32> {
        let mut days: u32 = 0;
        // Days end halfway between two rounds of retention, so that each round deletes exactly one.
        let mut midnight = Instant::now() + DAY / 2;
        while midnight < end {
            tokio::time::sleep_until(midnight.into()).await;
            let _no_requests = self.jump.write().await;
            days += 1;
            self.days_file.write_all_at(&days.to_ne_bytes(), 0)?;
            midnight += DAY;
        }
        Ok(days)
    }
}
