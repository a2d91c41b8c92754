//! Linux and macOS.

use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions},
    io,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
        process::parent_id,
    },
    path::Path,
};

use jiff::tz::TimeZone;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use super::{HiddenInput, MAX_TYPED_BYTES};

/// Options for writing. Only its owner can read a file that they create.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

pub fn make_private(file: &Path) -> io::Result<()> {
    fs::set_permissions(file, Permissions::from_mode(0o600))
}

pub fn has_executable_bit(metadata: &Metadata) -> bool {
    metadata.permissions().mode() & 0o111 != 0
}

/// Opens a file or `/dev/stdin` for reading.
pub fn open_input(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// jiff's own lookup is a feature that the node leaves off, so that its schedules never depend on the machine.
pub fn time_zone() -> Option<TimeZone> {
    TimeZone::tzif("Local", &fs::read("/etc/localtime").ok()?).ok()
}

/// Prepares the terminal for escape sequences, and returns whether it understands them.
pub fn enable_colours() -> bool {
    true
}

/// The number of columns of the terminal that stdout is.
pub(crate) fn terminal_width() -> Option<usize> {
    rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| usize::from(size.ws_col)).filter(|width| *width > 0)
}

/// Whether bytes are waiting on standard input. They stay unread.
pub fn has_pending_input() -> bool {
    rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|bytes| bytes > 0)
}

/// Whether stdin is known to be that of the parent process too, and so was not redirected for this command.
pub fn is_input_inherited() -> bool {
    let identity = |process: &str| fs::metadata(format!("/proc/{process}/fd/0")).ok().map(|it| (it.dev(), it.ino()));
    identity("self").is_some_and(|own| Some(own) == identity(&parent_id().to_string()))
}

/// Reads one line from the terminal without showing it.
pub fn prompt_hidden(prompt: &str) -> io::Result<HiddenInput> {
    let (stdin, mut hidden) = (io::stdin(), tcgetattr(io::stdin())?);
    let visible = hidden.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    let interrupt = std::mem::take(&mut hidden.special_codes[SpecialCodeIndex::VINTR]);
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(&stdin, OptionalActions::Now, &hidden)?;
    eprint!("{prompt}");
    let mut line = vec![0_u8; MAX_TYPED_BYTES + 1];
    // A terminal returns one line for each read.
    let read = rustix::io::read(&stdin, &mut line[..]);
    let has_more = has_pending_input();
    // Flushing keeps the rest of a pasted text from the shell.
    tcsetattr(&stdin, OptionalActions::Flush, &visible)?;
    line.truncate(read?);
    if line.last() == Some(&interrupt) {
        eprintln!();
        return Ok(HiddenInput::Cancelled);
    }
    Ok(if line.len() > MAX_TYPED_BYTES || has_more { HiddenInput::TooLong } else { HiddenInput::Line(line) })
}
