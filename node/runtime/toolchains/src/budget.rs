//! Limits what the worker writes to disk.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

/// The free space is read again after this many bytes, because the node writes to the same disk.
const CHECK_INTERVAL: u64 = 8 << 20;

pub(crate) struct DiskBudget {
    directory: File,
    max_bytes: u64,
    reserve: u64,
    used: u64,
    next_check: u64,
    buffer: Vec<u8>,
}

impl DiskBudget {
    /// Allows `max_bytes`, as long as `reserve` bytes stay free on the disk of `directory`.
    pub fn new(directory: &Path, max_bytes: u64, reserve: u64) -> io::Result<Self> {
        let directory = File::open(directory)?;
        Ok(Self { directory, max_bytes, reserve, used: 0, next_check: 0, buffer: vec![0; 256 << 10] })
    }

    pub fn used(&self) -> u64 {
        self.used
    }

    pub fn charge(&mut self, bytes: u64) -> io::Result<()> {
        self.used += bytes;
        if self.used > self.max_bytes {
            return Err(io::Error::other(format!("it needs more than the {} MB allowed", self.max_bytes >> 20)));
        }
        if self.used >= self.next_check {
            self.next_check = self.used + CHECK_INTERVAL;
            let disk = rustix::fs::fstatvfs(&self.directory)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < self.reserve {
                return Err(io::Error::other("the node's disk is nearly full"));
            }
        }
        Ok(())
    }

    pub fn copy(&mut self, from: &mut dyn Read, to: &mut File) -> io::Result<()> {
        while let length @ 1.. = from.read(&mut self.buffer)? {
            self.charge(length as u64)?;
            to.write_all(&self.buffer[..length])?;
        }
        Ok(())
    }
}
