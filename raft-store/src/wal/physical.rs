//! The blocks and fragments of RocksDB's log format.
//!
//! A file is a sequence of 32 KiB blocks, and a block is a sequence of fragments. A fragment has a masked CRC-32C of
//! type and data (u32), a length (u16), a type (u8) and data, all little endian. If fewer than 7 bytes are left in a
//! block, they are zeros. No fragment crosses a block boundary.
//!
//! Source: facebook/rocksdb `db/log_format.h`, `db/log_reader.cc`, `util/crc32c.h`.

pub const BLOCK: usize = 32 << 10;
pub const HEADER: usize = 7;

/// The position of a fragment in its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Full,
    First,
    Middle,
    Last,
    /// Metadata of the file, not part of a record.
    Other,
}

/// The content at an offset of a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Physical<'a> {
    Fragment {
        kind: Kind,
        data: &'a [u8],
        next: usize,
    },
    /// The rest of the block is padding.
    Padding {
        next: usize,
    },
    /// The file ends here, without a partial fragment.
    End,
    Bad(&'static str),
}

/// Reads the content at the offset `at`.
pub fn read(file: &[u8], at: usize) -> Physical<'_> {
    let block_end = (at / BLOCK + 1) * BLOCK;
    if at >= file.len() {
        return Physical::End;
    }
    if block_end - at < HEADER {
        let padding = &file[at..block_end.min(file.len())];
        if padding.iter().any(|byte| *byte != 0) {
            return Physical::Bad("invalid padding at the end of a block");
        }
        return Physical::Padding { next: block_end };
    }
    let Some(header) = file.get(at..at + HEADER) else { return Physical::Bad("truncated record header") };
    let checksum = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
    let number = header[6];
    if header == [0; HEADER] {
        return Physical::Bad("zeros where a record should be");
    }
    let next = at + HEADER + length;
    if next > block_end {
        return Physical::Bad("a record is longer than its block");
    }
    // The checksum covers the type and the data.
    let Some(covered) = file.get(at + HEADER - 1..next) else { return Physical::Bad("truncated record") };
    if mask(crc32c::crc32c(covered)) != checksum {
        return Physical::Bad("checksum mismatch");
    }
    let kind = match number {
        1 => Kind::Full,
        2 => Kind::First,
        3 => Kind::Middle,
        4 => Kind::Last,
        // Compression, timestamp sizes, the predecessor WAL, and all types that readers may skip.
        9 | 10 | 128.. => Kind::Other,
        _ => return Physical::Bad("unknown record type"),
    };
    Physical::Fragment { kind, data: &covered[1..], next }
}

/// Masks a checksum as RocksDB stores it, because a CRC of data that contains CRCs is weak.
pub fn mask(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}
