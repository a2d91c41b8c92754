//! The output folder. Only its owner can read it, no path leads out of it, and no file is ever replaced.

use std::{
    collections::HashSet,
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use whisp_client::{Client, LargeCode, image, platform};

use crate::{Error, host::Stored, problem::one_line};

/// Entity names can be longer than file names.
const MAX_SEGMENT: usize = 100;

pub(super) struct Folder {
    root: PathBuf,
    /// In lower case, because the project may be copied to a file system that ignores case.
    taken: HashSet<String>,
    /// Directories and files, in the order of their creation.
    created: Vec<PathBuf>,
}

impl Folder {
    pub fn create(root: &Path) -> Result<Self, Error> {
        let mut folder = Self { root: root.to_owned(), taken: HashSet::new(), created: Vec::new() };
        folder.create_directory(root)?;
        if fs::read_dir(root).map_err(|error| Error::io("write to", root, error))?.next().is_some() {
            let message =
                format!("`{}` is not empty, and an export replaces nothing; name a new directory", root.display());
            return Err(Error::Failed(one_line(&message)));
        }
        Ok(folder)
    }

    /// A relative path that resembles `segments`, has only harmless characters, and has not been returned before.
    pub fn unique_path(&mut self, segments: &[&str], extension: &str) -> String {
        let Some((file, directories)) = segments.split_last() else { return String::new() };
        // Only files have a dot, so a file never has the name of a directory.
        let directories: String = directories.iter().map(|name| harmless(name) + "/").collect();
        let (stem, extension) = (harmless(file), if extension.is_empty() { ".txt" } else { extension });
        let (mut path, mut number) = (format!("{directories}{stem}{extension}"), 1);
        while !self.taken.insert(path.to_lowercase()) {
            number += 1;
            path = format!("{directories}{stem}-{number}{extension}");
        }
        path
    }

    pub fn write(&mut self, relative: &str, contents: &[u8]) -> Result<(), Error> {
        let written = self.create_file(relative)?.write_all(contents);
        written.map_err(|error| Error::io("write", self.root.join(relative), error))
    }

    /// Writes an action's `code` together with its large files.
    pub fn write_code(&mut self, relative: &str, code: &[u8], client: &Client) -> Result<(), Error> {
        let saved = LargeCode(client).save(code, self.create_file(relative)?);
        Ok(saved.map_err(|error| error.context(relative))?)
    }

    /// Writes the uploaded image of the action `name` as an archive, and returns its path.
    pub fn write_image(&mut self, name: &str, stored: &Stored, client: &Client) -> Result<String, Error> {
        let segments: Vec<&str> = ["images"].into_iter().chain(name.split('/')).collect();
        let relative = self.unique_path(&segments, ".tar");
        let files = stored.annotation_map().remove(image::FILES_ANNOTATION).unwrap_or_default();
        image::download(client, &files, self.create_file(&relative)?).map_err(|error| error.context(&relative))?;
        Ok(relative)
    }

    fn create_file(&mut self, relative: &str) -> Result<fs::File, Error> {
        let path = self.root.join(relative);
        self.create_directory(path.parent().unwrap_or(&path))?;
        let file = platform::private_file().create_new(true).open(&path);
        let file = file.map_err(|error| Error::io("create", &path, error))?;
        self.created.push(path);
        Ok(file)
    }

    /// Removes what was written, so that a failed export cannot be mistaken for a complete one.
    pub fn discard(self) {
        for path in self.created.iter().rev() {
            // The export's own error is the one to report.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }

    fn create_directory(&mut self, path: &Path) -> Result<(), Error> {
        if path.as_os_str().is_empty() || path.exists() {
            return Ok(());
        }
        self.create_directory(path.parent().unwrap_or(Path::new("")))?;
        platform::create_private_dir(path).map_err(|error| Error::io("create", path, error))?;
        self.created.push(path.to_owned());
        Ok(())
    }
}

fn harmless(name: &str) -> String {
    let replace = |character: char| if character.is_ascii_alphanumeric() || character == '-' { character } else { '_' };
    let name: String = name.chars().take(MAX_SEGMENT).map(replace).collect();
    if name.is_empty() || platform::is_device_name(&name) { name + "_" } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_inside_and_differ() {
        let scratch = tempfile::tempdir().unwrap();
        let mut folder = Folder::create(&scratch.path().join("a/b")).unwrap();
        let long = "x".repeat(256);
        let paths = [["..", "../etc"], ["p", "a b"], ["P", "A.b"], ["/", ""], ["p", &long]].map(|segments| {
            let path = folder.unique_path(&segments, ".js");
            folder.write(&path, b"code").unwrap();
            path
        });
        assert_eq!(paths[..4], ["__/___etc.js", "p/a_b.js", "P/A_b-2.js", "_/_.js"]);
        assert_eq!(folder.unique_path(&[r"C:\a", "COM1", "common", "aux"], ".js"), "C__a/COM1_/common/aux_.js");
        assert!(folder.write("p/a_b.js", b"other").is_err());
        assert!(Folder::create(&scratch.path().join("a/b")).is_err());
        folder.discard();
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    }
}
