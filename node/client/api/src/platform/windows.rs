//! Windows. Files have no modes, and inherit the access list of their folder, which is private in a user's profile.

use std::{
    env,
    fs::{self, File, Metadata, OpenOptions},
    io::{self, BufRead, Seek},
    os::windows::io::{AsHandle, AsRawHandle},
    path::Path,
    ptr::null_mut,
    sync::LazyLock,
};

use jiff::tz::TimeZone;
use windows_sys::Win32::System::{
    Console::{
        CONSOLE_SCREEN_BUFFER_INFO, FlushConsoleInputBuffer, GetConsoleMode, GetConsoleScreenBufferInfo, INPUT_RECORD,
        KEY_EVENT, PeekConsoleInputW, SetConsoleMode,
    },
    Pipes::PeekNamedPipe,
};

use super::{HiddenInput, MAX_TYPED_BYTES};

/// The console mode without echo and line editing, in which Ctrl-C is a character and does not end the process.
const RAW_MODE: u32 = 0;
const CTRL_C: char = '\x03';
const BACKSPACE: char = '\x08';

pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    options
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)
}

pub fn make_private(_file: &Path) -> io::Result<()> {
    Ok(())
}

pub fn has_executable_bit(_metadata: &Metadata) -> bool {
    false
}

pub fn open_input(path: &Path) -> io::Result<File> {
    if path == Path::new("/dev/stdin") { standard_input() } else { File::open(path) }
}

fn standard_input() -> io::Result<File> {
    io::stdin().as_handle().try_clone_to_owned().map(File::from)
}

pub fn time_zone() -> Option<TimeZone> {
    TimeZone::try_system().ok()
}

pub fn enable_colours() -> bool {
    // The terminal of Git Bash is not a console, and sets `TERM`.
    static IS_ENABLED: LazyLock<bool> =
        LazyLock::new(|| anstyle_query::windows::enable_ansi_colors() == Some(true) || env::var_os("TERM").is_some());
    *IS_ENABLED
}

/// The number of columns of the console that stdout is.
pub(crate) fn terminal_width() -> Option<usize> {
    let mut info = CONSOLE_SCREEN_BUFFER_INFO::default();
    // SAFETY: the call writes only to `info`, and fails for a handle that is no console.
    let is_console = unsafe { GetConsoleScreenBufferInfo(io::stdout().as_raw_handle(), &mut info) } != 0;
    usize::try_from(info.srWindow.Right - info.srWindow.Left + 1).ok().filter(|_| is_console)
}

pub fn has_pending_input() -> bool {
    let Ok(mut input) = standard_input() else { return false };
    let mut bytes = 0;
    // SAFETY: the handle is open, and the call writes only to `bytes`.
    if unsafe { PeekNamedPipe(input.as_raw_handle(), null_mut(), 0, null_mut(), &mut bytes, null_mut()) } != 0 {
        return bytes > 0;
    }
    let length = input.metadata().map_or(0, |metadata| metadata.len());
    input.stream_position().is_ok_and(|position| position < length)
}

/// Windows does not show the handles of the parent process.
pub fn is_input_inherited() -> bool {
    false
}

/// Password libraries would return the first line of a pasted key, and leave the rest to the shell.
pub fn prompt_hidden(prompt: &str) -> io::Result<HiddenInput> {
    let (console, mut mode) = (io::stdin().as_raw_handle(), 0);
    // SAFETY: the calls write only to `mode`, and fail if the handle is not a console.
    if unsafe { GetConsoleMode(console, &mut mode) == 0 || SetConsoleMode(console, RAW_MODE) == 0 } {
        return Err(io::Error::other("this terminal cannot hide it, so redirect standard input"));
    }
    eprint!("{prompt}");
    let input = read_raw_line();
    // SAFETY: the handle is a console.
    unsafe {
        FlushConsoleInputBuffer(console);
        SetConsoleMode(console, mode);
    }
    eprintln!();
    input
}

fn read_raw_line() -> io::Result<HiddenInput> {
    let (mut stdin, mut line) = (io::stdin().lock(), String::new());
    loop {
        // The standard library converts the console's UTF-16 to whole UTF-8 characters.
        let typed = String::from_utf8_lossy(stdin.fill_buf()?).into_owned();
        stdin.consume(typed.len());
        if typed.is_empty() {
            return Ok(HiddenInput::Cancelled);
        }
        for (offset, character) in typed.char_indices() {
            match character {
                CTRL_C => return Ok(HiddenInput::Cancelled),
                BACKSPACE => _ = line.pop(),
                '\r' | '\n' => {
                    let has_more = !typed[offset..].trim().is_empty() || has_pending_keys();
                    let is_too_long = has_more || line.len() > MAX_TYPED_BYTES;
                    return Ok(if is_too_long { HiddenInput::TooLong } else { HiddenInput::Line(line.into_bytes()) });
                }
                _ => line.push(character),
            }
        }
    }
}

/// Whether a visible character is among the console's next events, which also include the release of Enter.
fn has_pending_keys() -> bool {
    let (mut events, mut count) = ([INPUT_RECORD::default(); 64], 0);
    // SAFETY: the call writes at most as many events as the array holds.
    unsafe { PeekConsoleInputW(io::stdin().as_raw_handle(), events.as_mut_ptr(), events.len() as u32, &mut count) };
    let mut keys = events[..count as usize].iter().filter(|event| u32::from(event.EventType) == KEY_EVENT);
    // SAFETY: `EventType` names the union's field, and the wide function fills `UnicodeChar`.
    keys.any(|key| unsafe {
        key.Event.KeyEvent.bKeyDown != 0 && key.Event.KeyEvent.uChar.UnicodeChar > u16::from(b' ')
    })
}
