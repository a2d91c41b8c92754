//! An empty ext4 file system. Few of its blocks have content, so copying those is much faster than formatting again.

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
};

use protocol::ByteSize;
use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};

use crate::network::run;

pub(super) const BLOCK_SIZE: u32 = 4096;

/// Independent of the host's `mke2fs.conf`. There is no journal and no backup of the superblock.
const FEATURES: &str = "none,extent,filetype,ext_attr,dir_index,dir_nlink,flex_bg,large_file,huge_file,sparse_super,sparse_super2,uninit_bg";

pub(super) struct Template {
    length: u64,
    /// The blocks that are not zero, by offset.
    blocks: Vec<(u64, Vec<u8>)>,
}

impl std::fmt::Debug for Template {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Template").field("length", &self.length).finish_non_exhaustive()
    }
}

impl Template {
    /// Formats the empty `file` with room for `size`, and one inode per block.
    pub(super) fn format(file: &File, size: ByteSize) -> io::Result<Self> {
        let length = Self::length_for(size);
        file.set_len(length)?;
        // Not `std::process::id()`: this `/proc` may belong to another PID namespace.
        let path = format!("{}/fd/{}", std::fs::canonicalize("/proc/self")?.display(), file.as_raw_fd());
        let block = BLOCK_SIZE.to_string();
        let layout = ["-b", &block, "-i", &block, "-I", "256", "-m", "0", "-O", FEATURES];
        let options = ["-q", "-F", "-E", "lazy_itable_init=1,nodiscard,num_backup_sb=0", &path];
        run("mkfs.ext4", &[&layout[..], &options].concat(), None)?;
        let (mut blocks, mut offset) = (Vec::new(), 0);
        loop {
            offset = match seek(file, SeekFrom::Data(offset)) {
                Ok(data) => data - data % u64::from(BLOCK_SIZE),
                Err(Errno::NXIO) => return Ok(Self { length, blocks }),
                Err(error) => return Err(error.into()),
            };
            let mut block = vec![0; BLOCK_SIZE as usize];
            file.read_exact_at(&mut block, offset)?;
            if block != [0; BLOCK_SIZE as usize] {
                blocks.push((offset, block));
            }
            offset += u64::from(BLOCK_SIZE);
        }
    }

    /// The most that a file system with room for `size` can take on the host's disk.
    pub(super) fn length_for(size: ByteSize) -> u64 {
        // Inodes take a sixteenth, and the kernel keeps up to 2% for itself.
        (size.bytes() + size.bytes() / 10).next_multiple_of(BLOCK_SIZE.into())
    }

    pub(super) fn copy_to(&self, empty: &File) -> io::Result<()> {
        empty.set_len(self.length)?;
        self.blocks.iter().try_for_each(|(offset, block)| empty.write_all_at(block, *offset))
    }
}
