//! Compares an archive in memory with the limits, by the names and sizes that it declares. Unpacking applies the limits
//! again, to the real contents.

use std::{collections::HashMap, io};

use super::{
    Format, Limits,
    destination::components,
    failure::{Failure, Limit},
    listing, tar_reader,
    zip_reader::Names,
};

/// # Errors
/// A clause that names the limit which `archive` exceeds. Other faults, such as corruption, are left to the runtime.
pub fn check(archive: &[u8], limits: Limits) -> Result<(), String> {
    let mut tally = Tally { limits, bytes: 0, files: 0, directories: HashMap::new() };
    let measured = match Format::of(archive) {
        Some(Format::Zip) => tally.add_zip(archive),
        Some(Format::TarGz) => tally.add_tar(archive),
        None => Ok(()),
    };
    match measured {
        Err(failure @ Failure::Exceeds(Limit::Bytes(_))) => Err(format!("{failure} (containers.max_code_size)")),
        Err(failure @ (Failure::Exceeds(_) | Failure::Entry { .. })) => Err(failure.to_string()),
        _ => Ok(()),
    }
}

struct Tally {
    limits: Limits,
    bytes: u64,
    /// Entries other than directories.
    files: u64,
    /// The number of each directory, by that of its parent and its name. The root is 0.
    directories: HashMap<(usize, Box<[u8]>), usize>,
}

impl Tally {
    fn add_zip(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let archive = listing::open(bytes, self.limits.entries)?;
        let names = Names::of(&archive);
        (0..archive.len()).try_for_each(|index| {
            let listed = archive.by_index_data(index).map_err(Failure::corrupt)?;
            let name = names.decode(&listed.name().map_err(Failure::corrupt)?, listed.system());
            self.add(name.as_bytes(), listed.is_dir(), listed.size())
        })
    }

    fn add_tar(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        // Repeated directories add no entry, and must not keep the node busy.
        let (max_entries, mut headers) = (self.limits.entries, 0);
        tar_reader::for_each_entry(bytes, self.limits.bytes, |entry| {
            headers += 1;
            if headers > max_entries + 1 {
                return Err(Failure::Exceeds(Limit::Entries(max_entries)));
            }
            let name = entry.path_bytes().into_owned();
            self.add(&name, entry.header().entry_type().is_dir() || name.ends_with(b"/"), entry.size())?;
            io::copy(entry, &mut io::sink()).map(drop).map_err(Failure::corrupt)
        })
    }

    fn add(&mut self, name: &[u8], is_directory: bool, size: u64) -> Result<(), Failure> {
        let mut directories = components(name, self.limits.depth)?;
        if !is_directory {
            directories.pop();
            self.files += 1;
        }
        let mut parent = 0;
        for name in directories {
            let next = self.directories.len() + 1;
            parent = *self.directories.entry((parent, name.into())).or_insert(next);
        }
        self.bytes = self.bytes.saturating_add(size);
        if self.files + self.directories.len() as u64 > self.limits.entries {
            return Err(Failure::Exceeds(Limit::Entries(self.limits.entries)));
        }
        if self.bytes > self.limits.bytes {
            return Err(Failure::Exceeds(Limit::Bytes(self.limits.bytes)));
        }
        Ok(())
    }
}
