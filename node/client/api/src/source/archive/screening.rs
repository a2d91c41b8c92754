//! The last step of the filter: it removes registry tokens, names what is withheld, and refuses code that needs it.

use std::path::{Path, PathBuf};

use regex::Regex;
use serde_json::Value;
use whisp_plan::{
    paths::file_name,
    secret_files::{IGNORE_FILE, has_variables},
};

use super::{Archive, Entry};
use crate::{
    Error, platform,
    source::{
        filter::{self, Verdict},
        references::{self, Source},
        tokens::{self, RegistryFile},
    },
    text,
};

/// Begins the warning that names files such as `.env`.
pub const LACKS_VARIABLE_FILES: &str = "files with variables stay on this machine, so the upload lacks";
/// Of a file that is searched for the names of withheld files.
const MAX_SOURCE_BYTES: u64 = 4 << 20;
/// A message names this many files, and counts the rest.
const MAX_NAMED: usize = 5;
/// A list of withheld files may be longer, because nothing else tells the user of them.
const MAX_WITHHELD_NAMED: usize = 20;

/// A file or directory that the filter keeps out of an archive.
#[derive(Debug, Clone)]
pub struct Withheld {
    /// The folder whose ignore file can send it.
    pub folder: PathBuf,
    /// Its path from there.
    pub name: String,
    pub reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    Secret,
    /// Visitors could download it.
    NotForVisitors,
    /// Visitors could download it, and a site does not run it.
    ServerSource,
}

impl Archive {
    /// Adds a file or folder of the project at `top` as `name`, unless the filter withholds it. `needed_by` is the place
    /// that asks for this very file.
    ///
    /// # Errors
    /// If it is needed and withheld, and as [`Self::add`].
    pub fn add_from_project(
        &mut self,
        top: &Path,
        path: &Path,
        name: &str,
        needed_by: Option<&str>,
    ) -> Result<(), Error> {
        // A link is judged by its own name too.
        let real =
            |path: &Path| Path::new(".").join(path).canonicalize().map_err(|error| Error::unreadable(path, &error));
        let (top, path) = match path.parent().zip(path.file_name()) {
            Some((directory, file)) => (real(top)?, real(directory)?.join(file)),
            None => (real(top)?, real(path)?),
        };
        let verdict = filter::judge_alone(&top, &path)?;
        if verdict == Verdict::IncludedByName && path.is_file() {
            self.add(&path, name)?;
            if let Some(Entry::File(file)) = self.entries.get_mut(&whisp_plan::paths::normalized(name)) {
                file.is_confirmed = true;
            }
            return Ok(());
        }
        if verdict == Verdict::IncludedByName || !filter::is_secret_alone(&top, &path) {
            return self.add(&path, name);
        }
        let folder = if path.starts_with(&top) { &top } else { path.parent().unwrap_or(&top) };
        let withheld =
            Withheld { folder: folder.to_owned(), name: filter::beyond(folder, &path), reason: Reason::Secret };
        match needed_by {
            Some(place) => Err(withheld.refusal(place)),
            None => {
                self.withhold(name, withheld);
                Ok(())
            }
        }
    }

    /// Takes the entry `name` out, and has [`Self::screen`] report it.
    pub fn withhold(&mut self, name: &str, withheld: Withheld) {
        self.entries.remove(name);
        self.withheld.insert(name.to_owned(), withheld);
    }

    /// Returns the warnings, each only once. `values` are commands and variables, which may name files too.
    ///
    /// # Errors
    /// If the code needs a withheld file, or a list of dependencies has a password.
    pub fn screen(&mut self, values: &[String]) -> Result<Vec<String>, Error> {
        self.check_references(values)?;
        let [mut variables, mut keys, mut unpublished, mut source] = [const { Vec::new() }; 4];
        for Withheld { name, reason, .. } in std::mem::take(&mut self.withheld).into_values() {
            match reason {
                Reason::Secret if has_variables(&name) => variables.push(name),
                Reason::Secret => keys.push(name),
                Reason::NotForVisitors => unpublished.push(name),
                Reason::ServerSource => source.push(name),
            }
        }
        let confirm = format!("list them in {IGNORE_FILE} to confirm it, or write `!NAME` there to upload one");
        let groups = [
            (variables, LACKS_VARIABLE_FILES, "set them with --env, or store them as secrets"),
            (keys, "keys and credentials stay on this machine, so the upload lacks", &confirm),
            (unpublished, "dumps and files with credentials are not published, so the site lacks", &confirm),
            (source, "a server's source is neither run nor published, so the site lacks", &confirm),
            (self.remove_tokens()?, tokens::LEFT_OUT, tokens::NEXT_STEP),
        ];
        let groups = groups.into_iter().filter(|(names, ..)| !names.is_empty());
        Ok(groups.map(|(names, cause, next)| format!("{cause} {}; {next}", first(names, MAX_WITHHELD_NAMED))).collect())
    }

    fn check_references(&self, values: &[String]) -> Result<(), Error> {
        if self.withheld.is_empty() {
            return Ok(());
        }
        let is_uploaded = |path: &str| self.entries.keys().any(|name| references::has_suffix(name, path));
        // A pattern that is one literal is found with `memmem`, which is optimized in every build.
        let stem = |name: &str| Regex::new(&regex::escape(file_name(name).trim_end_matches(".json"))).ok();
        let sought: Vec<_> = self.withheld.iter().map(|(name, withheld)| (name, withheld, stem(name))).collect();
        let check = |file: &str, text: &str| {
            let mut source = None;
            for (name, withheld, _) in
                sought.iter().filter(|(.., stem)| stem.as_ref().is_none_or(|it| it.is_match(text)))
            {
                let source = source.get_or_insert_with(|| Source::new(file, text));
                let is_directory = withheld.folder.join(&withheld.name).is_dir();
                if let Some(line) = source.line_naming(name, is_directory, is_uploaded) {
                    let place =
                        if file.is_empty() { "a command or variable".to_owned() } else { format!("{file}:{line}") };
                    return Err(withheld.refusal(&place));
                }
            }
            Ok(())
        };
        values.iter().try_for_each(|value| check("", value))?;
        // What a command or `package.json` starts runs, even from a directory such as `scripts`.
        let main = self.main_module();
        let is_started = |name: &str| {
            let words = values.iter().flat_map(|value| value.split_whitespace());
            words.chain(main.as_deref()).any(|word| word.trim_start_matches("./") == name)
        };
        for (name, entry) in self.entries.iter().filter(|(name, _)| references::is_searched(name) || is_started(name)) {
            if let Entry::File(file) = entry
                && let Ok(text) = text::read_to_search(&file.path, MAX_SOURCE_BYTES)
            {
                check(name, &text)?;
            }
        }
        Ok(())
    }

    fn main_module(&self) -> Option<String> {
        let Entry::File(file) = self.entries.get("package.json")? else { return None };
        let package: Value = serde_json::from_str(&text::read(&file.path, MAX_SOURCE_BYTES).ok()?).ok()?;
        package["main"].as_str().map(str::to_owned)
    }

    /// Returns the names of the files that had tokens.
    fn remove_tokens(&mut self) -> Result<Vec<String>, Error> {
        let mut edited = Vec::new();
        for (name, entry) in self.entries.iter_mut().filter(|(name, _)| !filter::is_in_node_modules(name)) {
            let (Entry::File(file), Some(format)) = (&*entry, RegistryFile::of(name)) else { continue };
            let (cleaned, had_tokens) = format.read_cleaned(&file.path)?;
            if !file.is_confirmed && tokens::has_url_password(&cleaned) {
                return Err(Error::Usage(format!(
                    "`{name}` has a URL with a password, which whoever may read the code would get; {}, or write `!{}` in \
                     {IGNORE_FILE} to upload it",
                    tokens::NEXT_STEP,
                    file_name(name)
                )));
            }
            if had_tokens {
                *entry = Entry::Text(cleaned);
                edited.push(name.clone());
            }
        }
        Ok(edited)
    }
}

impl Withheld {
    fn refusal(&self, place: &str) -> Error {
        let (name, file) = (&self.name, platform::simplified(&self.folder).join(IGNORE_FILE));
        let (cause, remedy, verb) = match self.reason {
            Reason::Secret => {
                ("a key or a credential and is not uploaded", "store it as a secret (`whisp secret set`)", "upload")
            }
            Reason::NotForVisitors => {
                ("a dump or a credential and is not published", "move it out of the static directory", "publish")
            }
            Reason::ServerSource => {
                ("a server's source and is neither run nor published", "start the server with --command", "publish")
            }
        };
        Error::Usage(format!(
            "{place} names `{name}`, which looks like {cause}; {remedy}, or write `!{name}` in {} to {verb} it. If it is \
             not needed, write `{name}` there",
            file.display()
        ))
    }
}

/// The first of `names` in order, for a message.
pub fn some(names: Vec<String>) -> String {
    first(names, MAX_NAMED)
}

fn first(mut names: Vec<String>, count: usize) -> String {
    names.sort();
    let more = names.len().saturating_sub(count);
    names.truncate(count);
    names.join(", ") + &if more == 0 { String::new() } else { format!(" and {more} more") }
}
