//! The system programs of a project: conda-forge packages that its settings or its `environment.yml` list.

mod environment_file;
#[cfg(test)]
mod tests;

use protocol::{app::Form, toolchain::Tool};
use serde::{Deserialize, Serialize};

pub(crate) use self::environment_file::EnvironmentFile;
use crate::{BuildPlan, FileTree, PlanRefusal, PlanSettings, paths::join};

/// Continues "expected ...".
pub const EXPECTED: &str = "a conda-forge package such as `ffmpeg` or `ffmpeg=7.1`, without a channel or URL";

const MAX_PROGRAMS: usize = 64;
const MAX_SPEC_BYTES: usize = 100;

/// Each package is in the form that [`parse_spec`] returns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Programs {
    /// Those of the settings. The build fails without them.
    pub required: Vec<String>,
    /// Those of `environment.yml`, which may have been written for another purpose. The build warns without them.
    pub optional: Vec<String>,
}

impl Programs {
    /// Adds to `warnings` what it cannot use.
    pub fn read(tree: &FileTree, settings: &PlanSettings, warnings: &mut Vec<String>) -> Self {
        if tree.has(&join(&project_dir(tree), "Aptfile")) {
            let advice = "list conda-forge packages in environment.yml, or as `programs` in the manifest";
            warnings.push(format!("Aptfile is not read; {advice}"));
        }
        let mut file = EnvironmentFile::read(tree);
        warnings.append(&mut file.warnings);
        let required: Vec<String> = settings.programs.iter().filter_map(|spec| parse_spec(spec)).collect();
        file.packages.retain(|spec| required.iter().all(|given| name_of(given) != name_of(spec)));
        Self { required, optional: file.packages }
    }

    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.optional.is_empty()
    }

    /// The warning for a deployment that gets none of them. `cause` is a sentence.
    ///
    /// # Errors
    /// If one of them is required.
    pub fn do_without(&self, cause: &str) -> Result<Option<String>, String> {
        if !self.required.is_empty() {
            return Err(format!("Cannot install {}. {cause}", self.required.join(", ")));
        }
        let listed = self.optional.join(", ");
        Ok((!listed.is_empty()).then(|| format!("environment.yml lists what is not installed: {listed}. {cause}")))
    }
}

/// Adds the programs to a `plan` that has its toolchains and steps.
pub(crate) fn add(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    if plan.form() == Some(Form::Static) && !plan.needs_build() {
        if !settings.programs.is_empty() {
            refuse!("a static site without a build runs nothing, so it takes no `programs`");
        }
        return Ok(());
    }
    plan.programs = Programs::read(tree, settings, &mut plan.warnings);
    let file = EnvironmentFile::read(tree);
    if !file.pip.is_empty() && plan.language != Tool::Python.as_str() {
        plan.warnings.push(format!("the `pip` list of {} is not installed, because the code is not Python", file.path));
    }
    Ok(())
}

/// # Errors
/// If there are too many `specs`, or one is malformed.
pub fn check(specs: &[String]) -> Result<(), PlanRefusal> {
    if specs.len() > MAX_PROGRAMS {
        refuse!("`programs` takes at most {MAX_PROGRAMS} packages");
    }
    if specs.iter().any(|spec| parse_spec(spec).is_none()) {
        refuse!("each of `programs` must be {EXPECTED}");
    }
    Ok(())
}

/// Normalizes a package's name with its optional versions and build, such as `ffmpeg >=6, <8` or `ffmpeg=7.1=lgpl*`.
/// `None` for the rest of conda's syntax, which can name channels and files.
pub fn parse_spec(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let text = pattern!(r"\s*([<>=!~,|]+)\s*").replace_all(&text, "$1");
    let spec = text.split_whitespace().collect::<Vec<_>>().join("=");
    let syntax = pattern!(
        r"(?x)^ [a-z0-9_][a-z0-9_.-]*
          (?: (?:[<>=]=?|[!~]=) [0-9*][a-z0-9_.*+!]*
              (?: [,|] (?:[<>=]=?|[!~]=)? [0-9*][a-z0-9_.*+!]* )*
              (?: =[a-z0-9_.*+]+ )?
          )? $"
    );
    let is_file = spec.ends_with(".conda") || spec.ends_with(".tar.bz2");
    (spec.len() <= MAX_SPEC_BYTES && syntax.is_match(&spec) && !is_file).then_some(spec)
}

/// The `ffmpeg` of `ffmpeg>=7`.
pub fn name_of(spec: &str) -> &str {
    spec.split(['<', '>', '=', '!', '~']).next().unwrap_or(spec)
}

/// The top, or its only directory if the archive was made from a folder instead of the folder's files.
fn project_dir(tree: &FileTree) -> String {
    let has_files = tree.children(".").iter().any(|path| tree.has(path));
    tree.only_directory().filter(|_| !has_files).unwrap_or_else(|| ".".to_owned())
}
