//! Unpacks packages into one prefix and adapts them to its path. Link and activation scripts are never run.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use protocol::toolchain::{CondaPackage, worker::InstallRequest};
use rattler_conda_types::package::{FileMode, HasPrefix, LinkJson, NoArchLinks, PackageFile, PathsJson};
use tar::{Entry, EntryType};

use crate::{about, archive, budget::DiskBudget, prefix::Prefix, relocate};

/// Of one file in a package's `info` directory.
const MAX_METADATA_BYTES: u64 = 64 << 20;

/// Returns the disk space that the installation uses.
pub(crate) fn install(request: &InstallRequest) -> io::Result<u64> {
    let budget = DiskBudget::new(&request.into, request.max_bytes, request.reserve)?;
    let python_lib = request.packages.iter().find_map(python_lib);
    let mut installer = Installer { request, prefix: Prefix::new(&request.into, budget)?, python_lib };
    for package in &request.packages {
        installer.add(package).map_err(about(&package.path))?;
    }
    for (path, target) in &request.links {
        if installer.prefix.has(path) {
            installer.prefix.symlink(path, target)?;
        }
    }
    Ok(installer.prefix.budget.used())
}

/// `lib/python3.N`, if `package` is the interpreter.
fn python_lib(package: &CondaPackage) -> Option<PathBuf> {
    let (_, version) = package.path.split_once("/python-3.")?;
    Some(format!("lib/python3.{}", version.split(['.', '-']).next()?).into())
}

struct Installer<'a> {
    request: &'a InstallRequest,
    prefix: Prefix,
    python_lib: Option<PathBuf>,
}

/// The files of a package's `info` directory that affect its installation.
#[derive(Default)]
struct PackageInfo {
    paths: Option<PathsJson>,
    /// Old packages have only this.
    has_prefix: Option<String>,
    link: Option<String>,
}

impl Installer<'_> {
    fn add(&mut self, package: &CondaPackage) -> io::Result<()> {
        let mut info = PackageInfo::default();
        let file = File::open(self.request.from.join(&package.sha256))?;
        archive::for_each_tar(file, &package.path, &mut |tar| self.unpack(tar, &mut info))?;
        for (path, mode, placeholder) in info.placeholders()? {
            let (path, prefix) = (self.destination(&path), &self.request.prefix);
            let edited = self.prefix.edit(&path, |content| match mode {
                _ if placeholder.is_empty() => Ok(content),
                FileMode::Text => Ok(relocate::in_text(&content, &placeholder, prefix)),
                FileMode::Binary => relocate::in_binary(content, &placeholder, prefix),
            });
            edited.map_err(about(path.display()))?;
        }
        // The file has other forms in packages that are not for Python.
        info.link.and_then(|text| serde_json::from_str(&text).ok()).map_or(Ok(()), |link| self.add_commands(link))
    }

    fn unpack(&mut self, tar: &mut dyn Read, info: &mut PackageInfo) -> io::Result<()> {
        for entry in tar::Archive::new(tar).entries()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();
            let path = path.strip_prefix(".").unwrap_or(&path);
            let unpacked = match path.strip_prefix("info") {
                Ok(name) => info.read(name, &mut entry),
                Err(_) => self.add_entry(path, &mut entry),
            };
            unpacked.map_err(about(path.display()))?;
        }
        Ok(())
    }

    fn add_entry(&mut self, path: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let path = self.destination(path);
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mode = entry.header().mode()?;
                let modified = Duration::from_secs(entry.header().mtime().unwrap_or(0).min(u32::MAX.into()));
                // Python's bytecode and the JVM's class archive are valid only for the original times.
                self.prefix.write(&path, mode, entry)?.set_modified(UNIX_EPOCH + modified)
            }
            EntryType::Directory => self.prefix.create_dir(&path).map(drop),
            EntryType::Symlink => self.prefix.symlink(&path, &target),
            EntryType::Link => self.prefix.hard_link(&path, &self.destination(&target)),
            EntryType::XGlobalHeader => Ok(()),
            _ => Err(io::Error::other("only files, directories and links are allowed")),
        }
    }

    /// Packages for any Python, such as pip, have two directories whose place depends on the interpreter.
    fn destination(&self, path: &Path) -> PathBuf {
        match (&self.python_lib, path.strip_prefix("python-scripts")) {
            (Some(lib), _) if path.starts_with("site-packages") => lib.join(path),
            (Some(_), Ok(script)) => Path::new("bin").join(script),
            _ => path.to_owned(),
        }
    }

    fn add_commands(&mut self, link: LinkJson) -> io::Result<()> {
        let NoArchLinks::Python(python) = link.noarch else { return Ok(()) };
        for point in python.entry_points {
            let (prefix, module, function) = (&self.request.prefix, &point.module, &point.function);
            let script = format!(
                "#!{prefix}/bin/python\nimport importlib, sys\nsys.exit(importlib.import_module('{module}').{function}())\n"
            );
            self.prefix.write(&Path::new("bin").join(&point.command), 0o755, &mut script.as_bytes())?;
        }
        Ok(())
    }
}

impl PackageInfo {
    fn read(&mut self, name: &Path, content: &mut dyn Read) -> io::Result<()> {
        let content = content.take(MAX_METADATA_BYTES);
        match name.to_str() {
            Some("paths.json") => self.paths = Some(PathsJson::from_str(&io::read_to_string(content)?)?),
            Some("has_prefix") => self.has_prefix = Some(io::read_to_string(content)?),
            Some("link.json") => self.link = Some(io::read_to_string(content)?),
            _ => {}
        }
        Ok(())
    }

    /// The files that contain a placeholder for the prefix.
    fn placeholders(&self) -> io::Result<Vec<(PathBuf, FileMode, String)>> {
        if let Some(paths) = &self.paths {
            let files = paths.paths.iter().filter_map(|file| {
                let found = file.prefix_placeholder.as_ref()?;
                Some((file.relative_path.clone(), found.file_mode, found.placeholder.clone()))
            });
            return Ok(files.collect());
        }
        let files = HasPrefix::from_str(self.has_prefix.as_deref().unwrap_or_default())?.files;
        Ok(files.into_iter().map(|file| (file.relative_path, file.file_mode, file.prefix.into_owned())).collect())
    }
}
