//! The packages that the image has besides the project's dependencies.

use whisp_plan::{paths::file_name, recipe::invocation};

use super::{Comparison, is_among, listed};

/// Compilers, libraries, runtimes and the tools of an image's own scripts.
const ROUTINE: &str = "*-dev *-devel *-headers *-libs *-compat *-client *-common *-keyring lib* python* py3-* apt-* \
    build-* gcc g++ make cmake clang musl* pkg* cargo rust go nodejs npm yarn pnpm bun corepack pm2 serve ca-certificates \
    tzdata locales openssl gnupg* curl wget bash tini dumb-init gosu su-exec sudo shadow procps coreutils netcat* vim nano \
    less jq tar unzip xz* zlib* mime-support media-types mailcap gettext nginx supervisor sqlite* pip setuptools wheel uv \
    poetry* pipenv pdm virtualenv gunicorn uvicorn uwsgi node-gyp";
/// Libraries that packages load at run time instead of bringing them along.
const LOADED_LIBRARIES: &str = "libreoffice* libmagic* libpango* libgl1* libvips* libzbar* libimage-exiftool-perl";
const DEPENDENCY_FILES: [&str; 5] =
    ["requirements.txt", "pyproject.toml", "Pipfile", "package.json", "environment.yml"];

pub(super) fn notes(comparison: &Comparison<'_>) -> Vec<String> {
    let Comparison { tree, recipe, file, plan, .. } = comparison;
    let mut declared: String = DEPENDENCY_FILES.iter().filter_map(|file| tree.read(file)).collect();
    declared.make_ascii_lowercase();
    let programs = serde_json::json!(plan.programs).to_string();
    let (mut system, mut libraries) = (Vec::new(), Vec::new());
    for step in recipe.steps.iter().filter(|_| !comparison.is_site()) {
        for words in step.commands.iter().map(|command| invocation(command)) {
            let Some(verb) = words.iter().position(|word| is_among(word, "install add wheel")) else { continue };
            let is_run_by = |programs: &str| words[..verb].iter().any(|word| is_among(file_name(word), programs));
            let names = names(&words[verb..]).filter(|name| !comparison.planned.mention(name));
            if is_run_by("apt apt-get apk dnf microdnf yum") && step.is_in_image {
                system.extend(names.filter(|name| !programs.contains(name)));
            } else if is_run_by("pip pip3") || is_run_by("npm yarn pnpm") && step.is_in_image {
                libraries.extend(names.filter(|name| !declared.contains(name)));
            }
        }
    }
    let system = listed(system).map(|names| {
        format!("{file} installs {names}, which a node may lack; list what the app runs in a manifest's `programs`")
    });
    let libraries = listed(libraries).map(|names| {
        format!("{file} installs {names}, and this build does not; list what the app needs in its dependencies")
    });
    system.into_iter().chain(libraries).collect()
}

/// The packages after the verb that begins `words`, without their versions.
fn names(words: &[String]) -> impl Iterator<Item = String> {
    let takes_value = |word: &str| {
        is_among(word, "-r -c -t -w --virtual --target --prefix --wheel-dir --omit --only --filter *-binary *-host")
    };
    let operands = words.windows(2).filter(move |pair| !takes_value(&pair[0])).map(|pair| pair[1].to_lowercase());
    let packages = operands.filter(|word| word.starts_with(char::is_alphabetic) && !word.contains(['/', '$', '*']));
    let names = packages.filter_map(|word| word.split(['=', '<', '>', '~', '[', '@']).next().map(str::to_owned));
    names.filter(|name| !is_among(name, ROUTINE) || is_among(name, LOADED_LIBRARIES))
}
