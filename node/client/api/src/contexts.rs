//! Named contexts. Each is a properties file of its own, which takes the place of `~/.wskprops` while it is selected.

pub mod hints;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use protocol::spelling::closest;

use crate::{Error, Properties, platform};

/// The context whose file is `~/.wskprops`.
pub const DEFAULT: &str = "default";
/// What [`is_valid_name`] accepts.
pub const NAME_RULE: &str = "up to 64 lowercase letters, digits, `-` and `_`, starting with a letter or a digit";
pub(crate) const VARIABLE: &str = "WHISP_CONTEXT";
pub(crate) const FILE_VARIABLE: &str = "WSK_CONFIG_FILE";
const MAX_NAME_LENGTH: usize = 64;
const SUFFIX: &str = ".wskprops";
/// The property that holds the choice of `whisp context use`.
const CURRENT: &str = "CONTEXT";

/// Capitals are excluded because some file systems ignore case.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    name.len() <= MAX_NAME_LENGTH && name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed)
}

/// The properties of the context `name`, if it exists.
///
/// # Errors
/// If its file is unreadable.
pub fn find(name: &str) -> Result<Option<Properties>, Error> {
    path(name).ok().filter(|path| path.exists()).map(Properties::load_from).transpose()
}

/// The context in effect, given the one that the command has `selected`. There is none if `WSK_CONFIG_FILE` applies, or
/// without a home directory.
pub(crate) fn active(selected: Option<&str>) -> Result<Option<String>, Error> {
    let variable = env::var(VARIABLE).ok().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
    if let Some(name) = selected.map(str::to_owned).or(variable) {
        return Ok(Some(name));
    }
    if env::var_os(FILE_VARIABLE).is_some() || platform::home_dir().is_none() {
        return Ok(None);
    }
    current().map(Some)
}

/// The properties file in effect. An empty `WSK_CONFIG_FILE` means no file, as it does for `wsk`.
///
/// # Errors
/// If the selected context is missing.
pub fn active_path(selected: Option<&str>) -> Result<Option<PathBuf>, Error> {
    match active(selected)? {
        Some(name) => existing_path(&name).map(Some),
        None => Ok(env::var_os(FILE_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)),
    }
}

/// Every properties file that a command could use.
pub fn all_paths() -> Vec<PathBuf> {
    let named = names().unwrap_or_default().into_iter().filter_map(|name| path(&name).ok());
    named.chain(active_path(None).ok().flatten()).collect()
}

/// The choice of `whisp context use`.
pub(crate) fn current() -> Result<String, Error> {
    Ok(choice()?.get(CURRENT).unwrap_or(DEFAULT).to_owned())
}

pub(crate) fn set_current(name: &str) -> Result<(), Error> {
    let mut file = choice()?;
    file.set(CURRENT, name)?;
    save(&file)
}

fn choice() -> Result<Properties, Error> {
    Properties::load_from(directory()?.join("current"))
}

/// Saves `file`, whose directory may be missing.
pub(crate) fn save(file: &Properties) -> Result<(), Error> {
    if let Some(directory) = file.path().and_then(Path::parent) {
        fs::create_dir_all(directory)
            .map_err(|error| Error::Failed(format!("Unable to create '{}': {error}", directory.display())))?;
    }
    file.save()
}

/// The contexts that have a file, sorted.
pub(crate) fn names() -> Result<Vec<String>, Error> {
    let directory = directory()?;
    let files: Vec<fs::DirEntry> = match fs::read_dir(&directory).and_then(Iterator::collect) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(Error::unreadable(&directory, &error)),
    };
    let stems = files.iter().filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()));
    let mut names: Vec<String> = stems.filter(|name| is_valid_name(name) && name != DEFAULT).collect();
    names.extend(path(DEFAULT)?.exists().then(|| DEFAULT.to_owned()));
    names.sort();
    Ok(names)
}

/// Fails for a missing context, so that a mistyped name never leads to another host.
pub(crate) fn existing_path(name: &str) -> Result<PathBuf, Error> {
    let path = path(name)?;
    if name == DEFAULT || path.exists() {
        return Ok(path);
    }
    let names = names()?;
    let next_step = match closest(name, names.iter().map(String::as_str)) {
        _ if current()? == name => format!("it was removed, so choose another, as with `whisp context use {DEFAULT}`"),
        Some(similar) => format!("did you mean `{similar}`?"),
        None => format!("create it with `whisp context add {name} --apihost URL --auth KEY`"),
    };
    Err(Error::Usage(format!("There is no context `{name}`; {next_step}")))
}

pub(crate) fn path(name: &str) -> Result<PathBuf, Error> {
    match name {
        DEFAULT => Ok(home()?.join(SUFFIX)),
        _ if is_valid_name(name) => Ok(directory()?.join(format!("{name}{SUFFIX}"))),
        _ => Err(Error::Usage(format!("A context's name has {NAME_RULE}"))),
    }
}

fn directory() -> Result<PathBuf, Error> {
    Ok(home()?.join(".config").join("whisp").join("contexts"))
}

fn home() -> Result<PathBuf, Error> {
    platform::home_dir().ok_or_else(|| Error::Usage("Contexts need a home directory; set HOME".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_plain_file_name() {
        for name in ["production", "eu-1", "2_b", &"a".repeat(64)] {
            assert!(is_valid_name(name), "{name}");
        }
        for name in ["", "..", "a/b", "a.b", "Production", "-a", "a b", "é", &"a".repeat(65)] {
            assert!(path(name).is_err(), "{name}");
        }
    }
}
