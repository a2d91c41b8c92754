//! Progress bars. They are drawn on stderr, and only if it is a terminal, so scripts never see them.

use std::{io::Read, time::Duration};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Interval between redraws while no progress is reported.
const TICK: Duration = Duration::from_millis(100);
const BYTES_OF_TOTAL: &str = "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}";
const BYTES: &str = "{spinner} {msg} {bytes} {bytes_per_sec}";
const ITEMS: &str = "{spinner} [{bar:30}] {wide_msg}";

/// A progress bar that is erased when it is dropped. Drop it before printing the command's result.
///
/// Every constructor takes `enabled`; pass `false` for `--json`.
#[derive(Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    /// A bar that counts bytes, or a spinner if the `total` is unknown.
    pub fn bytes(label: &str, total: Option<u64>, enabled: bool) -> Self {
        Self::new(label, total, if total.is_some() { BYTES_OF_TOTAL } else { BYTES }, enabled)
    }

    /// A bar that counts `total` items.
    pub fn items(label: &str, total: u64, enabled: bool) -> Self {
        Self::new(label, Some(total), ITEMS, enabled)
    }

    /// For work whose amount is unknown.
    pub(crate) fn spinner(label: &str) -> Self {
        Self::new(label, None, "{spinner} {msg}", true)
    }

    fn new(label: &str, total: Option<u64>, template: &str, enabled: bool) -> Self {
        // indicatif hides the bar if stderr is not a terminal, or if TERM is dumb.
        let target = if enabled { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let progress = Self(ProgressBar::with_draw_target(total, target));
        if progress.is_visible() {
            let style = ProgressStyle::with_template(template).expect("the templates are constants");
            progress.0.set_style(style.progress_chars("=> ").tick_chars("-\\|/ "));
            progress.set_label(label);
            progress.0.enable_steady_tick(TICK);
        }
        progress
    }

    pub fn is_visible(&self) -> bool {
        !self.0.is_hidden()
    }

    /// Replaces the label. Control characters are dropped, because a label may contain a user's text.
    pub fn set_label(&self, label: &str) {
        self.0.set_message(label.replace(char::is_control, ""));
    }

    /// Sets the number of bytes or items that are done.
    pub fn set_position(&self, done: u64) {
        self.0.set_position(done);
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.0.suspend(print)
    }

    /// Wraps `reader`, such as a request body, so that reading advances the bar.
    pub fn wrap_read<R: Read>(&self, reader: R) -> impl Read + use<R> {
        self.0.wrap_read(reader)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // A wrapped reader may outlive this handle on another thread.
        self.0.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_parse() {
        for template in [BYTES_OF_TOTAL, BYTES, ITEMS] {
            assert!(ProgressStyle::with_template(template).is_ok(), "{template}");
        }
    }

    #[test]
    fn a_disabled_bar_is_hidden_and_passes_bytes_through() {
        let progress = Progress::bytes("uploading", Some(5), false);
        let mut text = String::new();
        progress.wrap_read(&b"hello"[..]).read_to_string(&mut text).unwrap();
        assert_eq!((text.as_str(), progress.0.position(), progress.is_visible()), ("hello", 5, false));
    }
}
