//! The entry points for actions. The kind selects the provider.

use protocol::toolchain::Tool;

use crate::{
    BuildPlan, FileTree, IfUnmet, PlanRefusal, PlanSettings, ToolchainNeed, VersionRange,
    model::DeclaredRuntime,
    programs::{self, EnvironmentFile, Programs},
    provider::ActionProvider,
    providers,
    settings::NATIVE,
};

/// What a build would do for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuildNeed {
    Nothing,
    /// The action may run without it, because nodes also install at the first start.
    Dependencies,
    /// The action cannot run without it.
    Compilation,
}

/// # Errors
/// The cause, and what works instead.
pub fn plan_action(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    settings.check()?;
    let kind = settings.kind.as_deref().unwrap_or_default();
    let Some(provider) = provider(kind) else { refuse!("an action of the kind `{kind}` cannot be built") };
    let mut plan = provider.plan(tree, settings)?;
    programs::add(tree, settings, &mut plan)?;
    Ok(plan)
}

impl BuildPlan {
    /// The plan of a JavaScript or Python file that runs as it is, and needs only its interpreter and programs.
    pub fn for_script(settings: &PlanSettings) -> Self {
        let tool = if settings.family() == Some(Tool::Python.as_str()) { Tool::Python } else { Tool::NodeJs };
        let programs = Programs::read(&FileTree::empty(), settings, &mut Vec::new());
        // With programs, the host may well have an interpreter for the kind, and of another version.
        let version = settings.kind_version().filter(|_| programs.is_empty());
        let range = version.and_then(VersionRange::prefix).unwrap_or_default();
        let reason = format!("the kind is {}", settings.kind.as_deref().unwrap_or_default());
        let need = ToolchainNeed { tool, range, at_runtime: true, if_unmet: IfUnmet::Refuse, reason };
        Self { language: tool.as_str().to_owned(), toolchains: vec![need], programs, ..Self::default() }
    }
}

impl DeclaredRuntime {
    /// `None` unless `kind` is a family's default, because a version in it is the user's choice.
    pub fn of(tree: &FileTree, kind: &str) -> Option<Self> {
        let family = kind.strip_suffix(":default")?;
        provider(family)?.declared_runtime(tree).filter(|declared| declared.range != VersionRange::Any)
    }

    /// `kind` is the host's default, such as `nodejs:20`.
    ///
    /// # Errors
    /// The cause, if the function would run on another series.
    pub fn check(&self, kind: &str) -> Result<(), String> {
        match kind.split_once(':') {
            Some((_, series)) if !self.range.overlaps(series) => {
                Err(format!("{}, but the function would run on the default, {kind}", self.reason))
            }
            _ => Ok(()),
        }
    }
}

/// A single file should have the name that the user gave it, which tells TypeScript from JavaScript.
pub fn action_need(tree: &FileTree, settings: &PlanSettings) -> BuildNeed {
    match settings.family().and_then(provider) {
        Some(_) if settings.build.is_some() => BuildNeed::Compilation,
        Some(provider) => match provider.need(tree, settings) {
            BuildNeed::Nothing if lists_programs(tree, provider) => BuildNeed::Dependencies,
            need => need,
        },
        None => BuildNeed::Nothing,
    }
}

/// A finished executable is never built.
fn lists_programs(tree: &FileTree, provider: &dyn ActionProvider) -> bool {
    let is_interpreted = [Tool::NodeJs, Tool::Python].iter().any(|tool| tool.as_str() == provider.family());
    is_interpreted && !EnvironmentFile::read(tree).packages.is_empty()
}

/// The installation that an archive needs before its first start. The archive must not be the output of a build.
pub fn missing_at_start(tree: &FileTree, settings: &PlanSettings) -> Option<BuildPlan> {
    provider(settings.family()?)?.missing_at_start(tree, settings)
}

/// Whether code of `kind` can have a plan. The kind of an app with the native image is `native`.
pub fn can_build(kind: &str, is_archive: bool) -> bool {
    if is_archive { kind == NATIVE || provider(kind).is_some() } else { source_file_name(kind).is_some() }
}

/// The name under which a build gets code of `kind` that is text.
pub fn source_file_name(kind: &str) -> Option<&'static str> {
    provider(kind)?.source_file_name()
}

fn provider(kind: &str) -> Option<&'static dyn ActionProvider> {
    let family = kind.split(':').next()?;
    providers::ACTIONS.iter().copied().find(|provider| provider.family() == family)
}
