//! A wrong wall clock for an unmodified node, through the preloaded library libfaketime.

use std::{fs, path::PathBuf};

use tempfile::TempDir;

const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// Offsets the wall clock of the processes that were started with its [variables](Self::variables). It must outlive them.
/// Their monotonic clocks stay correct.
pub struct FakeClock {
    folder: TempDir,
    library: PathBuf,
}

impl FakeClock {
    /// # Panics
    /// If libfaketime is not installed.
    pub fn new(offset_seconds: i64) -> Self {
        let folder = tempfile::Builder::new().prefix("whisp-clock-").tempdir().expect("a temporary folder");
        let library = find_library().expect("libfaketime is missing: use ./dev test, or install that package");
        let clock = Self { folder, library };
        clock.set(offset_seconds);
        clock
    }

    /// Makes the clock jump. Processes cache the offset, and see the new one within two seconds.
    ///
    /// # Panics
    /// If the temporary folder is not writable.
    pub fn set(&self, offset_seconds: i64) {
        // Processes read the file at any time, so it is replaced atomically.
        let draft = self.folder.path().join("offset.new");
        fs::write(&draft, format!("{offset_seconds:+}\n")).expect("the folder is writable");
        fs::rename(draft, self.file()).expect("the folder is writable");
    }

    /// The environment variables, as [`Options`](crate::node::Options) takes them.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        vec![
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file().display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0".to_owned()),
            ("NO_FAKE_STAT", "1".to_owned()),
        ]
    }

    /// The same with owned names.
    pub fn env(&self) -> Vec<(String, String)> {
        self.variables().into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("offset")
    }
}

fn find_library() -> Option<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let candidates =
        [multiarch.as_str(), "/usr/lib64", "/usr/lib"].map(|directory| PathBuf::from(directory).join(LIBRARY));
    candidates.into_iter().find(|path| path.is_file())
}
