//! A [test hook](crate::test_hooks) that makes loops panic. `WHISP_TEST_PANICS` names a directory.
//!
//! While it has a file with a loop's name, that loop panics: on each key that contains the file's text, or as a whole if
//! the file is empty.

use std::{fmt::Display, fs, path::PathBuf, sync::LazyLock, time::Duration};

use futures_util::future::BoxFuture;

use crate::test_hooks;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| test_hooks::value("PANICS").map(PathBuf::from));

/// The panic drops `run` wherever it waits.
pub(super) fn in_loop<'a>(name: &'static str, mut run: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
    if DIRECTORY.is_none() {
        return run;
    }
    Box::pin(async move {
        loop {
            assert!(read(name).is_none_or(|text| !text.is_empty()), "planted by a test");
            if tokio::time::timeout(POLL_INTERVAL, &mut run).await.is_ok() {
                return;
            }
        }
    })
}

pub(super) fn on_key(name: &str, key: &dyn Display) {
    let Some(text) = read(name).filter(|text| !text.is_empty()) else { return };
    assert!(!key.to_string().contains(&text), "planted by a test");
}

fn read(name: &str) -> Option<String> {
    fs::read_to_string(DIRECTORY.as_ref()?.join(name)).ok()
}
