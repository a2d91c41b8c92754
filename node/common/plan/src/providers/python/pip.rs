//! pip's requirements files. The installer parses the requirements; this module finds the files that they need.

use whisp_base::text;

use super::{
    compatibility,
    dependencies::{Dependencies, RequirementList, name_of, require_path},
    project::Project,
    steps::installer,
};
use crate::{
    BuildStep, PlanRefusal,
    paths::{has_extension, parent, resolve},
    programs::EnvironmentFile,
    shell,
};

pub(super) const REQUIREMENTS: &str = "requirements.txt";
const MAX_FILES: usize = 50;
const MAX_FILE_BYTES: u64 = 4 << 20;
const ARCHIVES: [&str; 5] = ["whl", "gz", "zip", "tgz", "bz2"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Requirements,
    Constraints,
}

/// Follows a file's includes, and joins them in one list.
struct Reader<'a> {
    project: &'a Project<'a>,
    list: RequirementList,
    files: Vec<(String, Role)>,
    /// Archives, and directories of them.
    archives: Vec<String>,
    /// Packages that `pip freeze` listed although no index has them for Linux.
    skipped: Vec<String>,
    /// Packages that it listed with a path of the author's machine.
    unpinned: Vec<String>,
    /// The pins that replace obsolete ones.
    raised: Vec<String>,
    /// Whether an installer would not take the files as they are.
    is_repaired: bool,
    /// Whether a line has a path that only the installer can resolve.
    has_unknown_path: bool,
}

/// `name` is relative to the project.
pub(super) fn read(project: &Project<'_>, name: &str) -> Result<Dependencies, PlanRefusal> {
    if let Some(bundled) = as_written(project).filter(|_| project.has_packages_at_top()) {
        return Ok(bundled);
    }
    let (file, mut reader) = (project.path(name), Reader::new(project));
    reader.include(&file, Role::Requirements)?;
    let Reader { list, files, archives, skipped, unpinned, raised, is_repaired, has_unknown_path, .. } = reader;

    let versions = list.versions();
    let is_unchanged = !is_repaired && list.local.is_empty() && compatibility::constraints(&versions).is_empty();
    let mut found = if has_unknown_path || is_unchanged && !list.remote.is_empty() {
        let step =
            BuildStep::run_in(&project.dir, list.command(&format!("-r {name}")), format!("{file} lists packages"));
        let inputs = files.into_iter().map(|(path, _)| path).collect();
        Dependencies { cached: vec![step], inputs, versions, ..Dependencies::default() }
    } else {
        list.into_dependencies(project, &file)
    };
    if has_unknown_path {
        return Ok(Dependencies { local: found.cached, versions: found.versions, ..Dependencies::default() });
    }
    found.inputs.extend(archives);
    if !skipped.is_empty() {
        found
            .warnings
            .push(format!("{file} lists what cannot be installed on Linux, which is skipped: {}", skipped.join(", ")));
    }
    if !raised.is_empty() {
        found.warnings.push(format!("{file} pins releases from before Python 3.8, which become {}", raised.join(", ")));
    }
    if !unpinned.is_empty() {
        found.warnings.push(format!(
            "{file} has conda's paths instead of versions, so the newest are installed of {}; \
             `pip list --format=freeze` writes the versions",
            unpinned.join(", ")
        ));
    }
    Ok(found)
}

/// What requirements.txt and the files that it includes ask for.
pub(super) struct Listed {
    pub list: RequirementList,
    /// The lines of `list` that replace obsolete pins.
    pub raised: Vec<String>,
    /// Whether `list` lacks a line whose path only the installer can resolve.
    pub has_unknown_path: bool,
}

pub(super) fn listed(project: &Project<'_>) -> Result<Listed, PlanRefusal> {
    let mut reader = Reader::new(project);
    reader.include(&project.path(REQUIREMENTS), Role::Requirements)?;
    Ok(Listed { list: reader.list, raised: reader.raised, has_unknown_path: reader.has_unknown_path })
}

/// The `pip` list of an environment.yml. What is wrong with it becomes a warning.
pub(super) fn of_environment_file(project: &Project<'_>, file: &EnvironmentFile) -> Dependencies {
    let mut reader = Reader::new(project);
    let lines = logical_lines(&file.pip.join("\n"));
    let cause = match lines.iter().try_for_each(|line| reader.add_line(&file.path, Role::Requirements, line)) {
        Err(refusal) => refusal.message,
        Ok(()) if reader.has_unknown_path => format!("it has paths that only a {REQUIREMENTS} can have"),
        Ok(()) => {
            let mut found = reader.list.into_dependencies(project, &file.path);
            found.inputs.extend(reader.archives);
            return found;
        }
    };
    let warning = format!("the `pip` list of {} is not installed, because {cause}", file.path);
    Dependencies { warnings: vec![warning], ..Dependencies::default() }
}

/// Installs a requirements.txt that is not empty, without looking into it.
pub(super) fn as_written(project: &Project<'_>) -> Option<Dependencies> {
    let file = project.path(REQUIREMENTS);
    // A tree that follows no links lists a linked file, but cannot read it.
    let is_empty = project.tree.head(&file, 1).is_some_and(|bytes| bytes.is_empty());
    if is_empty || !project.tree.entries(&project.dir).contains(&file) {
        return None;
    }
    let operation = if project.has_packages_at_top() { "unbundled" } else { "pip" };
    let command = installer(&format!("{operation} -r {REQUIREMENTS}"));
    let step = BuildStep::run_in(&project.dir, command, format!("{file} lists packages"));
    Some(Dependencies { file: Some(file), local: vec![step], ..Dependencies::default() })
}

impl<'a> Reader<'a> {
    fn new(project: &'a Project<'a>) -> Self {
        Self {
            project,
            list: RequirementList::default(),
            files: Vec::new(),
            archives: Vec::new(),
            skipped: Vec::new(),
            unpinned: Vec::new(),
            raised: Vec::new(),
            is_repaired: false,
            has_unknown_path: false,
        }
    }

    fn include(&mut self, file: &str, role: Role) -> Result<(), PlanRefusal> {
        if self.files.contains(&(file.to_owned(), role)) {
            return Ok(());
        }
        self.files.push((file.to_owned(), role));
        if self.files.len() > MAX_FILES {
            refuse!("the requirements include more than {MAX_FILES} files");
        }
        logical_lines(&self.text(file)?).iter().try_for_each(|line| self.add_line(file, role, line))
    }

    fn text(&mut self, file: &str) -> Result<String, PlanRefusal> {
        let Some(bytes) = self.project.tree.head(file, MAX_FILE_BYTES + 1) else { refuse!("cannot read {file}") };
        if bytes.len() as u64 > MAX_FILE_BYTES {
            refuse!("{file} exceeds the limit of {} MB", MAX_FILE_BYTES >> 20);
        }
        // Installers refuse a comment in another encoding.
        self.is_repaired |= text::decode(&bytes).is_err();
        Ok(text::decode_list(&bytes).map_err(|error| format!("{file}: {error}"))?)
    }

    fn add_line(&mut self, file: &str, role: Role, line: &str) -> Result<(), PlanRefusal> {
        let option = pattern!(r"^(-[a-z]|--[a-z-]+)[\s=]*(.*)").captures(line);
        let (name, value) = option.as_ref().map_or(("", line), |found| (&found[1], &found[2]));
        let is_remote = pattern!(r"\b[a-z+]+://|git\+git@").is_match(value) && !value.contains("file:");
        let first_word = || shell::words(value).into_iter().next().unwrap_or_default();
        match name {
            "" if pattern!(r"@ file:///.*(?:/work\b|conda|croot)").is_match(line) => self.add_from_conda(role, line),
            _ if is_remote => self.keep(role, line),
            "-i" | "--index-url" | "--extra-index-url" if value.starts_with("${") => self.keep(role, line),
            "-i" | "--index-url" | "--extra-index-url" => self.has_unknown_path = true,
            _ if value.contains("file:") || value.contains("${") || value.starts_with('/') => {
                self.has_unknown_path = true
            }
            "-r" | "--requirement" => self.include(&self.included(file, &first_word())?, Role::Requirements)?,
            "-c" | "--constraint" => self.include(&self.included(file, &first_word())?, Role::Constraints)?,
            "-f" | "--find-links" => self.add_links(file, &first_word()),
            "-e" | "--editable" => self.add_path(line, value)?,
            "" if is_path(line) => self.add_path(line, line)?,
            "" => self.add_package(role, line),
            // Another option may have a path, or be followed by one that does.
            _ if value.contains('/') || value.starts_with('-') => self.has_unknown_path = true,
            _ => self.keep(role, line),
        }
        Ok(())
    }

    fn included(&self, file: &str, name: &str) -> Result<String, PlanRefusal> {
        match resolve(parent(file), name).filter(|path| self.project.tree.has(path)) {
            Some(path) => Ok(path),
            None => refuse!("{file} includes `{name}`, which is not in the folder"),
        }
    }

    fn add_links(&mut self, file: &str, directory: &str) {
        let is_beside_project = parent(file) == self.project.dir;
        match require_path(self.project, directory).ok().filter(|path| is_beside_project && *path != self.project.dir) {
            Some(path) => self.archives.push(path),
            None => self.has_unknown_path = true,
        }
        self.list.remote.push(format!("--find-links {}", shell::quote(directory)));
    }

    fn add_path(&mut self, line: &str, value: &str) -> Result<(), PlanRefusal> {
        match require_path(self.project, target_of(value)) {
            Ok(path) if self.project.tree.has(&path) => {
                self.archives.push(path);
                self.list.remote.push(line.to_owned());
            }
            // A marker may exclude the line, and a hook may create the path.
            Err(refusal) if !line.contains(';') && !self.project.has("bin/pre_compile") => return Err(refusal),
            _ => self.list.local.push(line.to_owned()),
        }
        Ok(())
    }

    fn add_from_conda(&mut self, role: Role, line: &str) {
        let name = name_of(line).unwrap_or_default();
        self.is_repaired = true;
        self.add_package(role, &name);
        if !compatibility::is_uninstallable(&name) {
            self.unpinned.push(name);
        }
    }

    fn add_package(&mut self, role: Role, line: &str) {
        if let Some(name) = name_of(line).filter(|name| compatibility::is_uninstallable(name) && !line.contains(';')) {
            self.skipped.push(name);
            self.is_repaired = true;
        } else if let Some(pin) = compatibility::successor(line) {
            self.keep(role, &pin);
            self.raised.push(pin);
            self.is_repaired = true;
        } else {
            self.keep(role, line);
        }
    }

    fn keep(&mut self, role: Role, line: &str) {
        match role {
            Role::Requirements => self.list.remote.push(line.to_owned()),
            Role::Constraints => self.list.constraints.push(line.to_owned()),
        }
    }
}

/// Joins continued lines, and drops comments and empty lines.
fn logical_lines(text: &str) -> Vec<String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let joined = pattern!(r"(?m)(?:^|[ \t])#.*$").replace_all(&text, "").replace("\\\n", "");
    joined.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn is_path(line: &str) -> bool {
    let target = target_of(line);
    target.starts_with('.') || target.contains('/') || has_extension(target, &ARCHIVES)
}

/// A requirement without the name before `@`, and without its extras, marker and options.
fn target_of(requirement: &str) -> &str {
    let target = requirement.split_once(" @ ").map_or(requirement, |(_, target)| target);
    pattern!(r"[\[;#]|\s--").split(target).next().unwrap_or(target).trim().trim_matches(['"', '\''])
}
