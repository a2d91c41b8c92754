//! Presents a file as a block device.
//!
//! Source: Linux `include/uapi/linux/loop.h`, loop(4).

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
};

use parking_lot::Mutex;
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::template::BLOCK_SIZE;

const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
/// Bypasses the host's page cache, which would hold a second copy of everything. Ignored where it is unsupported.
const LO_FLAGS_DIRECT_IO: u32 = 16;

/// How often a free device is requested. Another process may configure it first.
const ATTEMPTS: usize = 64;

/// `struct loop_config`.
#[repr(C)]
struct Config {
    file: u32,
    block_size: u32,
    before_flags: [u32; 13],
    flags: u32,
    after_flags: [u64; 30],
}

const _: () = assert!(size_of::<Config>() == 304);

/// The kernel detaches the file once neither this value nor a mount uses the device, and udev has closed it. It offers
/// detached devices again, so their number is bounded by the most that were in use at once.
pub(super) struct LoopDevice {
    path: String,
    device: File,
}

impl LoopDevice {
    pub(super) fn attach(file: &File) -> io::Result<Self> {
        // Concurrent callers would all be offered the same device.
        static ATTACHING: Mutex<()> = Mutex::new(());
        let config = Config {
            file: file.as_raw_fd().cast_unsigned(),
            block_size: BLOCK_SIZE,
            before_flags: [0; 13],
            flags: LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO,
            after_flags: [0; 30],
        };
        let control = File::open("/dev/loop-control")?;
        let _attaching = ATTACHING.lock();
        for _ in 0..ATTEMPTS {
            // SAFETY: the request takes no argument.
            let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) };
            if number < 0 {
                return Err(io::Error::last_os_error());
            }
            let opened = match Self::open(number) {
                // Another process has taken it meanwhile, and is detaching or removing it.
                Err(error) if error.raw_os_error() == Some(libc::ENXIO) => continue,
                opened => opened?,
            };
            // SAFETY: `config` has the layout that the request reads, and outlives the call.
            if unsafe { libc::ioctl(opened.device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) } == 0 {
                return Ok(opened);
            }
            let error = io::Error::last_os_error();
            if error.raw_os_error() != Some(libc::EBUSY) {
                return Err(error);
            }
        }
        Err(io::Error::from_raw_os_error(libc::EBUSY))
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    fn open(number: i32) -> io::Result<Self> {
        let path = format!("/dev/loop{number}");
        if !fs::exists(&path)? {
            // A container's `/dev` has only the devices that existed when it started.
            let numbers = fs::read_to_string(format!("/sys/block/loop{number}/dev"))?;
            let parsed =
                numbers.trim().split_once(':').and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok()));
            let (major, minor) = parsed.ok_or(io::ErrorKind::InvalidData)?;
            mknodat(CWD, &path, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, makedev(major, minor))?;
        }
        Ok(Self { device: File::options().read(true).write(true).open(&path)?, path })
    }
}
