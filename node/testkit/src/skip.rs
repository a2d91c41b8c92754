//! Reporting of tests that cannot run on this machine.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

use crate::isolation;

/// Reports that the current test, or a part of it, cannot run here. The caller then returns.
///
/// Appends `TEST: REASON` to the file that `WHISP_SKIP_LOG` names, which `./dev test` prints at the end. Without that
/// variable the line goes to stderr. With `WHISP_TEST_SKIPS=fail`, `./dev test` fails if the file has a line.
///
/// # Panics
/// If the report cannot be written.
#[track_caller]
pub fn skip(reason: impl Display) {
    let reason = reason.to_string().trim().replace('\n', " ");
    if isolation::is_active() {
        return println!("{}{reason}", isolation::SKIPPED);
    }
    let thread = std::thread::current();
    let test = std::env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread.name().unwrap_or("unnamed").to_owned());
    let line = format!("{test}: {reason}\n");
    let written = match std::env::var_os("WHISP_SKIP_LOG") {
        // A single write in append mode, so lines of concurrent tests do not interleave.
        Some(log) => {
            File::options().create(true).append(true).open(log).and_then(|mut log| log.write_all(line.as_bytes()))
        }
        // Not `eprint!`, whose output libtest discards when the test passes.
        None => write!(std::io::stderr(), "skipped: {line}"),
    };
    written.expect("failed to report a skipped test");
}
