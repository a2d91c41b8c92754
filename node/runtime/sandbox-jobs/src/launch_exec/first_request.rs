//! Delivers the first request to an ActionLoop program and discards what the program writes before reading it.
//!
//! Some programs acknowledge their start on descriptor 3 without being asked to, after any amount of start-up work. The
//! acknowledgement looks like a result, so only its order identifies it: it is written before the first read. Two pipes
//! do not record that order, so this module enforces it by alternating between two states until the program reads:
//!
//! | state | stdin | descriptor 3 | the program can |
//! | --- | --- | --- | --- |
//! | offered | holds the request | is full of padding | read, but not write |
//! | withdrawn | is empty | is drained | write, but not read |
//!
//! The intervals affect latency only. Sending one byte ahead as a probe would be simpler, but breaks programs that expect
//! a small request in a single `read`.

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd},
        unix::fs::OpenOptionsExt,
    },
    process::ChildStdin,
    time::Duration,
};

use rustix::{event::PollFlags, io::ioctl_fionread, pipe::PIPE_BUF};
use whisp_base::backoff::Backoff;

use super::poll::wait;

const BACKOFF: Backoff = Backoff::new(Duration::from_micros(100), Duration::from_millis(4));

/// Offers `request` until the program starts reading it, and returns how many bytes it has read. The caller sends the
/// rest. Everything that `output` yields afterwards was written after that read.
///
/// `input` and `output` are non-blocking; `exit` becomes readable when the program exits.
pub(super) fn deliver(
    request: &[u8],
    mut input: &ChildStdin,
    output: &File,
    exit: BorrowedFd<'_>,
) -> io::Result<usize> {
    let mut input_reader = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path_of(input))?;
    let output_writer = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(path_of(output))?;
    let mut backoff = BACKOFF;
    loop {
        let interval = backoff.next_delay();
        fill(&output_writer)?;
        let offered = input.write(request)?;
        let exited = wait(&[(exit, PollFlags::IN)], Some(interval))?[0];
        // One `read` empties the pipe atomically, so the bytes that the program got are a prefix of the request.
        let withdrawn = zero_if_blocked(input_reader.read(&mut vec![0; offered]))?;
        // Count before draining: the first free slot unblocks the write of the result.
        io::copy(&mut output.take(ioctl_fionread(output)?), &mut io::sink())?;
        if withdrawn < offered {
            return Ok(offered - withdrawn);
        }
        if exited {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "the action exited without reading its request"));
        }
        wait(&[(output.as_fd(), PollFlags::IN)], Some(interval))?;
    }
}

/// Opening this path gives either end of `pipe`, with status flags that the program does not share.
fn path_of(pipe: &impl AsRawFd) -> String {
    format!("/proc/self/fd/{}", pipe.as_raw_fd())
}

/// Pads `pipe` until not even one byte fits.
fn fill(mut pipe: &File) -> io::Result<()> {
    for padding in [&[0; PIPE_BUF][..], &[0]] {
        while zero_if_blocked(pipe.write(padding))? > 0 {}
    }
    Ok(())
}

fn zero_if_blocked(transferred: io::Result<usize>) -> io::Result<usize> {
    match transferred {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        other => other,
    }
}
