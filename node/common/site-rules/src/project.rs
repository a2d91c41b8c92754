//! Finds the rules that a project has outside its site's own `_redirects` and `_headers`, where no node reads them.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use whisp_plan::{
    paths::{INDEX, file_name, join},
    secret_files::IGNORE_FILE,
    site_login::source_directories,
};

use crate::{
    HEADERS_FILE, READ_LIMIT, REDIRECTS_FILE, RULE_FILES,
    essential::{is_essential_header, is_essential_redirect, status_in},
    foreign,
    headers::is_source,
    lines::{RuleFile, describe},
};

const WRANGLER_FILES: [&str; 3] = ["wrangler.toml", "wrangler.json", "wrangler.jsonc"];

/// The files of an app as its author has them. Paths are relative to its top.
pub struct Project<'a> {
    /// Returns the first bytes of a file.
    pub head: &'a dyn Fn(&str, u64) -> Option<Vec<u8>>,
    /// Whether the author has said that a file is meant only for another host.
    pub is_excluded: &'a dyn Fn(&str) -> bool,
}

impl Project<'_> {
    /// Returns the warnings about the `netlify.toml` and `vercel.json` at the top and in the static directory `dir`.
    ///
    /// # Errors
    /// The refusal, if such a file has an essential rule or cannot be parsed.
    pub fn check_foreign(&self, dir: Option<&str>) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        let directories = ["."].into_iter().chain(dir.filter(|dir| *dir != "."));
        for path in directories.flat_map(|directory| foreign::FILES.map(|name| join(directory, name))) {
            let Some(bytes) = self.read(&path) else { continue };
            warnings.extend(foreign::check(&path, bytes).map_err(|problem| refusal(&problem, &path))?);
        }
        Ok(warnings)
    }

    /// Checks the `_redirects` of the site in `dir`, if it is written for Cloudflare, whose default status is 302.
    ///
    /// # Errors
    /// The refusal, if a redirect has no status. Browsers would keep the 301 that it gets.
    pub fn check_default_status(&self, dir: &str) -> Result<(), String> {
        let has = |path: &str| (self.head)(path, 1).is_some();
        if !WRANGLER_FILES.into_iter().any(has) || has("netlify.toml") {
            return Ok(());
        }
        for directory in source_directories(dir).iter().map(String::as_str).chain([dir]) {
            let path = join(directory, REDIRECTS_FILE);
            let file = RuleFile::new(REDIRECTS_FILE, self.read(&path).unwrap_or_default());
            let lacks_status = |line: &str| {
                let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
                words.len() == 2 && status_in(&words).is_none()
            };
            if let Some((number, line)) = file.lines().find(|(_, line)| lacks_status(line)) {
                return Err(format!(
                    "{path}:{number}: {} has no status, which means 302 on Cloudflare but a permanent 301 here; end \
                     each such line with 302 or 301",
                    describe(line)
                ));
            }
        }
        Ok(())
    }

    /// Compares the rule files where a site's sources are with those of the finished site in `dir`, which `read_site`
    /// returns by their names.
    ///
    /// # Errors
    /// The refusal, if the site lacks an essential rule.
    pub fn check_sources(
        &self,
        dir: &str,
        is_built: bool,
        read_site: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<(), String> {
        let is_other_site = |directory: &String| {
            let is_above = directory == "." || std::path::Path::new(dir).starts_with(directory);
            !is_built && !is_above && (self.head)(&join(directory, INDEX), 1).is_some()
        };
        let directories: Vec<String> = source_directories(dir).into_iter().filter(|it| !is_other_site(it)).collect();
        for name in RULE_FILES {
            let (applied, target) = (read_site(name), join(dir, name));
            let cause = match (&applied, is_built) {
                (None, true) => format!("the build does not copy the file to `{dir}`; make the build copy it"),
                (None, false) => format!("Whisp reads only `{target}`; move the file there"),
                (Some(_), true) => format!("the build writes `{target}` without it; make the build include it"),
                (Some(_), false) => format!("Whisp reads only `{target}`; move the rule there"),
            };
            let applied = RuleFile::new(name, applied.unwrap_or_default());
            let applied = essential_rules(&applied).into_iter().map(|rule| rule.subject).collect();
            for directory in &directories {
                self.check_applied(directory, name, &applied, &cause)?;
            }
        }
        Ok(())
    }

    /// Checks the rule file `name` in `directory`, which the site lacks for the reason `cause`.
    ///
    /// # Errors
    /// The refusal, if the file has an essential rule.
    pub fn check_absent(&self, directory: &str, name: &'static str, cause: &str) -> Result<(), String> {
        self.check_applied(directory, name, &HashSet::new(), cause)
    }

    fn check_applied(
        &self,
        directory: &str,
        name: &'static str,
        applied: &HashSet<Subject<'_>>,
        cause: &str,
    ) -> Result<(), String> {
        let path = join(directory, name);
        let file = RuleFile::new(name, self.read(&path).unwrap_or_default());
        match essential_rules(&file).into_iter().find(|rule| !applied.contains(&rule.subject)) {
            Some(EssentialRule { number, line, .. }) => {
                Err(refusal(&format!("{path}:{number}: {} is not applied: {cause}", describe(line)), &path))
            }
            None => Ok(()),
        }
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        (self.head)(path, READ_LIMIT).filter(|_| !(self.is_excluded)(path))
    }
}

/// Whether a line of `ignore_file` names the file at `path`, for an archive that has the file all the same.
pub fn is_named_in(ignore_file: &str, path: &str) -> bool {
    ignore_file.lines().map(str::trim).any(|line| line == file_name(path) || line.trim_start_matches('/') == path)
}

/// A rule's source, and a header's name in lower case. Values do not count, because a build may fill them in.
type Subject<'a> = (&'a str, String);

struct EssentialRule<'a> {
    number: usize,
    line: &'a str,
    subject: Subject<'a>,
}

fn essential_rules(file: &RuleFile) -> Vec<EssentialRule<'_>> {
    let (mut rules, mut source) = (Vec::new(), "");
    for (number, line) in file.lines() {
        let first_word = line.split_whitespace().next().unwrap_or_default();
        if file.name != HEADERS_FILE {
            let subject = (first_word, String::new());
            rules.extend(is_essential_redirect(line).then_some(EssentialRule { number, line, subject }));
            continue;
        }
        if is_source(line) {
            source = first_word;
        }
        if is_essential_header(line) {
            let name = first_word.split(':').next().unwrap_or_default();
            rules.push(EssentialRule { number, line, subject: (source, name.to_lowercase()) });
        }
    }
    rules
}

fn refusal(problem: &str, path: &str) -> String {
    format!(
        "{problem}. Visitors would get answers that the file rules out. If it is meant only for another host, write \
         `{path}` in {IGNORE_FILE}"
    )
}
