//! Names the languages that have no provider, with the way to deploy them.

use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings, RefusalKind,
    paths::{file_name, has_extension},
    settings::NATIVE,
    shell,
};

struct OtherLanguage {
    name: &'static str,
    /// At the top of a project. `*.x` stands for an extension.
    files: &'static [&'static str],
    programs: &'static [&'static str],
    way: Way,
}

/// How to deploy a project in such a language.
struct Way {
    kind: RefusalKind,
    step: &'static str,
}

const IMAGE: Way = Way {
    kind: RefusalKind::NeedsDockerfile,
    step: "deploy it from a Dockerfile with --dockerfile, or from a registry with --image",
};
const EXECUTABLE: Way = Way {
    kind: RefusalKind::NeedsDockerfile,
    step: "deploy it from a Dockerfile with --dockerfile, or compile it for Linux and deploy the executable",
};
const JAR: Way = Way {
    kind: RefusalKind::NeedsDockerfile,
    step: "deploy it from a Dockerfile with --dockerfile, or build a jar that includes its dependencies and deploy \
           that file",
};
const SITE: Way =
    Way { kind: RefusalKind::Other, step: "build the site here, and name its output directory with --static" };
const WARNING_END: &str = "As it is, the app starts only on nodes that already have all that it needs";

const LANGUAGES: &[OtherLanguage] = &[
    row("Hugo", &["hugo.toml", "hugo.yaml"], &["hugo"], SITE),
    row(
        "PHP",
        &["composer.json", "*.php", "public/index.php"],
        &["php", "heroku-php-apache2", "heroku-php-nginx"],
        IMAGE,
    ),
    row("Jekyll", &["_config.yml"], &["jekyll"], SITE),
    row("Ruby", &["Gemfile", "config.ru", "*.rb"], &["ruby", "bundle", "rails", "rackup", "puma"], IMAGE),
    row(
        "Gradle",
        &["build.gradle", "build.gradle.kts", "settings.gradle", "settings.gradle.kts"],
        &["gradle", "gradlew"],
        JAR,
    ),
    row("Scala", &["build.sbt"], &["sbt"], JAR),
    row("Clojure", &["project.clj", "deps.edn"], &["lein", "clojure"], JAR),
    row(".NET", &["*.csproj", "*.fsproj", "*.sln", "*.slnx"], &["dotnet"], IMAGE),
    row("Elixir", &["mix.exs"], &["mix", "elixir"], IMAGE),
    row("Gleam", &["gleam.toml"], &["gleam"], IMAGE),
    row("Erlang", &["rebar.config"], &["rebar3", "erl"], IMAGE),
    row("Deno", &["deno.json", "deno.jsonc"], &["deno"], IMAGE),
    row("Perl", &["cpanfile", "*.psgi"], &["plackup"], IMAGE),
    row("R", &["renv.lock", "*.R"], &["R", "Rscript"], IMAGE),
    row("Julia", &["*.jl"], &["julia"], IMAGE),
    row("Swift", &["Package.swift"], &["swift"], EXECUTABLE),
    row("Dart", &["pubspec.yaml"], &["dart"], EXECUTABLE),
    row("Haskell", &["stack.yaml", "*.cabal"], &["stack", "cabal"], EXECUTABLE),
    row("OCaml", &["dune-project"], &["dune"], EXECUTABLE),
    row("Crystal", &["shard.yml"], &["crystal"], EXECUTABLE),
    row("Nim", &["*.nimble"], &["nimble"], EXECUTABLE),
    row("Zig", &["build.zig"], &["zig"], EXECUTABLE),
    row("C or C++", &["CMakeLists.txt", "meson.build", "*.c", "*.cpp"], &[], EXECUTABLE),
];

const fn row(name: &'static str, files: &'static [&str], programs: &'static [&str], way: Way) -> OtherLanguage {
    OtherLanguage { name, files, programs, way }
}

impl OtherLanguage {
    fn advice(&self, sign: &str) -> PlanRefusal {
        let Way { kind, step } = self.way;
        let message = format!("`{sign}` is a sign of {}, whose apps Whisp does not build; {step}", self.name);
        PlanRefusal { kind, message }
    }
}

/// The language of the project's files, and what works for it.
pub(crate) fn advice(tree: &FileTree) -> Option<PlanRefusal> {
    let top = tree.children(".");
    let find = |pattern: &&str| match pattern.strip_prefix("*.") {
        Some(extension) => top.iter().find(|name| has_extension(name, &[extension])).cloned(),
        None => tree.has(pattern).then(|| (*pattern).to_owned()),
    };
    LANGUAGES.iter().find_map(|language| Some(language.advice(&language.files.iter().find_map(find)?)))
}

/// Refuses a command in such a language if it cannot start. Any other gets a warning, because nodes may have its program.
pub(crate) fn check_command(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    let command = plan.command().unwrap_or_default();
    let program = shell::program(command);
    let by_program = shell::programs(command).into_iter().map(file_name).find_map(|program| {
        LANGUAGES.iter().find(|language| language.programs.contains(&program)).map(|language| language.advice(program))
    });
    let is_native = plan.language == NATIVE;
    let advice = by_program.or_else(|| advice(tree).filter(|_| is_native && settings.build.is_none()));
    let Some(advice) = advice.filter(|_| !tree.is_elf(program)) else { return Ok(()) };
    let is_own_file = is_native && pattern!(r"^[A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)+$").is_match(program);
    if (is_own_file || file_name(program).starts_with("heroku-php-")) && !tree.has(program) && settings.build.is_none()
    {
        return Err(PlanRefusal { message: format!("the folder has no `{program}`, and {advice}"), ..advice });
    }
    plan.warnings.push(format!("{advice}. {WARNING_END}"));
    Ok(())
}

/// Whether a plan's `warning` says that its command is in such a language.
pub fn is_unbuilt_language_warning(warning: &str) -> bool {
    warning.ends_with(WARNING_END)
}
