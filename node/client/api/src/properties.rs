//! The `.wskprops` file: lines of `NAME=value`, shared with `wsk`, `wskdeploy` and other OpenWhisk tools.
//!
//! Those tools read one host. So a list of hosts is stored on a line of its own, with its first entry in `APIHOST`.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::{Error, platform, text};

const MAX_BYTES: u64 = 1 << 20;
const HOST: &str = "APIHOST";
const HOST_LIST: &str = "WHISP_HOSTS";

/// The contents of a properties file. Saving keeps its comments and unknown names. Not `Debug`: it holds a key.
#[derive(Clone, Default)]
pub struct Properties {
    path: Option<PathBuf>,
    lines: Vec<String>,
}

impl Properties {
    /// Reads `path`. A missing file is an empty one.
    ///
    /// # Errors
    /// If it exists but cannot be read.
    pub fn load_from(path: impl Into<PathBuf>) -> Result<Self, Error> {
        let path = path.into();
        let text = if path.exists() { text::read(&path, MAX_BYTES)? } else { String::new() };
        let lines = text.lines().flat_map(|line| line.split('\r')).map(str::to_owned).collect();
        Ok(Self { path: Some(path), lines })
    }

    /// Saving this replaces whatever is at `path`.
    pub(crate) fn empty(path: PathBuf) -> Self {
        Self { path: Some(path), lines: Vec::new() }
    }

    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// The last value of `name`, such as `APIHOST`, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.stored(name)?;
        // If another tool has changed the host, the list belongs to the previous cluster.
        let extends_value = |list: &&str| name == HOST && host_entries(list).next() == Some(value);
        self.stored(HOST_LIST).filter(extends_value).or(Some(value))
    }

    fn stored(&self, name: &str) -> Option<&str> {
        self.lines.iter().rev().find_map(|line| value_of(line, name)).filter(|value| !value.is_empty())
    }

    /// Sets `name` in memory.
    ///
    /// # Errors
    /// If the file cannot represent `value`.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        if value.contains(|c: char| c == '#' || c.is_control()) {
            return Err(Error::Usage(format!("{name} cannot contain '#' or a control character")));
        }
        let position = self.lines.iter().position(|line| value_of(line, name).is_some());
        self.unset(name);
        let hosts: Vec<&str> = host_entries(value).filter(|_| name == HOST).collect();
        if hosts.len() > 1 {
            self.lines.push(format!("{HOST_LIST}={}", hosts.join(",")));
        }
        let position = position.unwrap_or(usize::MAX).min(self.lines.len());
        self.lines.insert(position, format!("{name}={}", hosts.first().unwrap_or(&value)));
        Ok(())
    }

    /// Removes `name` in memory.
    pub fn unset(&mut self, name: &str) {
        self.lines.retain(|line| value_of(line, name).is_none());
        if name == HOST {
            self.unset(HOST_LIST);
        }
    }

    /// Replaces the file atomically, with mode 600 on Unix. If it is a symbolic link, replaces the target.
    ///
    /// # Errors
    /// If there is no path, or it cannot be written.
    pub fn save(&self) -> Result<(), Error> {
        let path = self.path().ok_or_else(|| Error::Usage("No properties file; set WSK_CONFIG_FILE".to_owned()))?;
        let text: String = self.lines.iter().flat_map(|line| [line, "\n"]).collect();
        write_private(path, text.as_bytes()).map_err(|error| {
            Error::Failed(format!(
                "Unable to write '{}': {error}; WSK_CONFIG_FILE selects another file",
                path.display()
            ))
        })
    }
}

fn value_of<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (key, value) = line.split('#').next()?.split_once('=')?;
    // People also source this file from shell scripts.
    let key = key.trim().trim_start_matches("export ").trim();
    let value = value.trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    key.eq_ignore_ascii_case(name).then_some(unquoted.unwrap_or(value))
}

fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let replace = || {
        // A temporary file has mode 600 from the start.
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(&path).map(drop).map_err(|error| error.error)
    };
    match replace() {
        // A file that is mounted into a container cannot be renamed over.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            platform::make_private(&path)?;
            File::create(&path)?.write_all(bytes)
        }
        // tempfile's message names the temporary file, which means nothing to the user.
        other => other.map_err(|error| error.kind().into()),
    }
}

/// The entries of a comma-separated list of hosts.
pub(crate) fn host_entries(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_from_editors_and_shells_read_like_clean_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("props");
        for text in [
            "APIHOST=h\nAUTH=a:b=\n",
            "\u{feff}APIHOST=h\r\nAUTH=a:b=\r\n",
            "APIHOST=h\rAUTH=a:b=",
            "APIHOST=old\n# AUTH=no\n apihost = h # mine\n\nexport AUTH=\"a:b=\"\nCERT=\n",
        ] {
            fs::write(&path, text).unwrap();
            let properties = Properties::load_from(&path).unwrap();
            assert_eq!(["APIHOST", "AUTH", "CERT"].map(|name| properties.get(name)), [Some("h"), Some("a:b="), None]);
        }
    }

    #[test]
    fn saving_keeps_other_lines_and_links_and_makes_the_file_private() {
        let folder = tempfile::tempdir().unwrap();
        let (target, link) = (folder.path().join("target"), folder.path().join("link"));
        fs::write(&target, "# mine\nAUTH=1\nOTHER=x\nAUTH=2\nCERT=c\n").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let mut properties = Properties::load_from(&link).unwrap();
        properties.set("AUTH", "3").unwrap();
        properties.set("APIHOST", "h").unwrap();
        properties.unset("CERT");
        assert!(properties.set("AUTH", "4\nAPIHOST=other").is_err());
        properties.save().unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "# mine\nAUTH=3\nOTHER=x\nAPIHOST=h\n");
        assert_eq!(target.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(link.is_symlink());
    }

    #[test]
    fn other_tools_find_one_host_and_can_replace_a_list() {
        let mut properties = Properties::default();
        properties.set("APIHOST", "a, b").unwrap();
        assert_eq!(properties.lines, ["WHISP_HOSTS=a,b", "APIHOST=a"]);
        assert_eq!(properties.get("APIHOST"), Some("a,b"));
        for edited in ["c", "a,c"] {
            properties.lines[1] = format!("APIHOST={edited}");
            assert_eq!(properties.get("APIHOST"), Some(edited));
        }
        properties.set("APIHOST", "a").unwrap();
        assert_eq!(properties.lines, ["APIHOST=a"]);
    }

    #[test]
    fn only_regular_files_are_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        assert_eq!(write_private(&socket, b"").unwrap_err().to_string(), "it is not a regular file");
    }
}
