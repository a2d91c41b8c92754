//! What a language implements. `providers` lists the implementations.

use protocol::app::Form;

use crate::{BuildNeed, BuildPlan, FileTree, PlanRefusal, PlanSettings, model::DeclaredRuntime};

/// A plan that has only its app, its reasons and its needed files, if the provider recognizes the project.
pub(crate) type Detection = Result<Option<BuildPlan>, PlanRefusal>;

/// Plans the apps of one language.
///
/// The app comes from `--entry` ([`Self::find_entry`]), from `--command` or the Procfile, from [`Self::find`], from
/// [`Self::find_site`], or from a stored action. The user's settings are applied to it, and [`Self::complete`] then adds
/// the toolchains and steps.
pub(crate) trait Provider: Sync {
    /// The value of `--kind`, and of [`BuildPlan::language`].
    fn name(&self) -> &'static str;

    /// The files that mark the top of a project.
    fn project_files(&self) -> &'static [&'static str];

    /// Whether a command that starts with `program`, given without its directory, belongs to this language.
    fn runs(&self, program: &str) -> bool;

    /// What [`Self::find`] looks for, in the words of the message that nothing was found.
    fn sought(&self) -> &'static [(Form, &'static str)];

    /// Whether the app is a native server, and `--entry` selects the program to compile.
    fn is_compiled(&self) -> bool {
        false
    }

    /// Whether `command` runs a program that this language's project in `tree` compiles.
    fn builds(&self, _tree: &FileTree, _command: &str) -> bool {
        false
    }

    /// Whether the project yields to any other app, site or executable in its folder. What a release newly recognizes
    /// must yield, so that a folder keeps deploying as it did.
    fn is_fallback(&self, _tree: &FileTree) -> bool {
        false
    }

    /// The app that `entry`, which is normalized, names in this language. The first provider that has one wins.
    fn find_entry(&self, tree: &FileTree, settings: &PlanSettings, entry: &str) -> Detection;

    /// The project's server or handler, in a form that `settings` allow.
    fn find(&self, tree: &FileTree, settings: &PlanSettings) -> Detection;

    /// The static site that the project builds. It is asked for only if there is no server or handler.
    fn find_site(&self, _tree: &FileTree, _settings: &PlanSettings) -> Detection {
        Ok(None)
    }

    /// Appends the toolchains and steps, including `--build`. The caller then checks that a build has written the static
    /// directory, and keeps only that of a site.
    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal>;

    /// Appends what builds this language's part of an app in another language. It runs before that language's
    /// [`Self::complete`], so that the app can embed or collect the output.
    fn add_front_end(
        &self,
        _tree: &FileTree,
        _settings: &PlanSettings,
        _plan: &mut BuildPlan,
    ) -> Result<(), PlanRefusal> {
        Ok(())
    }

    /// Why the app seems to use SQLite, as a clause such as "app.py imports sqlite3".
    fn sqlite_sign(&self, tree: &FileTree) -> Option<String>;
}

/// Plans the actions of one family of kinds. The tree is the whole archive, with any directory that wraps the project.
pub(crate) trait ActionProvider: Sync {
    /// The `nodejs` of `nodejs:20`.
    fn family(&self) -> &'static str;

    /// The name under which a build gets code that is text, or `None` if only archives are built.
    fn source_file_name(&self) -> Option<&'static str>;

    /// What a build without a command would do. A single file has the name that the user gave it, if that is known.
    fn need(&self, tree: &FileTree, settings: &PlanSettings) -> BuildNeed;

    fn plan(&self, tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal>;

    /// The version of the interpreter that the project asks for. Its kind decides all the same.
    fn declared_runtime(&self, _tree: &FileTree) -> Option<DeclaredRuntime> {
        None
    }

    /// The installation that an archive needs before its first start, if it was stored without a build.
    fn missing_at_start(&self, _tree: &FileTree, _settings: &PlanSettings) -> Option<BuildPlan> {
        None
    }
}
