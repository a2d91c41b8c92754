//! Warns that the files in a project's volumes will be lost.

use std::collections::BTreeMap;

use super::{
    Location,
    compose::{self, Mount, own_services},
    dockerfile, implied_volumes, locate,
    location::has_word,
};
use crate::{
    FileTree,
    paths::{file_name, has_extension},
};

/// Begins the warning.
const DATA_LOSS: &str = "DATA WILL BE LOST";
const MAX_NAMED: usize = 5;
const SOURCE_EXTENSIONS: [&str; 13] =
    ["js", "mjs", "jsx", "ts", "tsx", "vue", "css", "py", "go", "rs", "java", "php", "rb"];
/// Words in the names of directories whose templates and settings an author writes. Elsewhere, such files may be an app's data.
const RESOURCE_DIRECTORIES: [&str; 10] =
    ["templates", "views", "public", "assets", "config", "conf", "settings", "locales", "i18n", "translations"];
const RESOURCE_EXTENSIONS: [&str; 8] = ["html", "jinja", "j2", "ejs", "hbs", "pug", "json", "po"];
const CONFIGURATION_EXTENSIONS: [&str; 9] = ["env", "yml", "yaml", "toml", "conf", "ini", "pem", "crt", "key"];

/// The warning of the volumes in `image_volumes`, the Dockerfile `file` or else the project's, Compose, fly.toml and
/// the README.
pub fn volume_warning(tree: &FileTree, file: Option<&str>, image_volumes: &[String]) -> Option<String> {
    let Some(expectation) = expected_volumes(tree, file, image_volumes) else {
        return unread_volumes(tree).or_else(|| implied_volumes::source_warning(tree));
    };
    Some(format!(
        "{DATA_LOSS}: {expectation}, but Whisp has no volumes. Each container has its own files, and loses them when \
         it is idle, restarted or redeployed; keep data in a database server or an object store"
    ))
}

/// The clause that names those volumes.
pub(super) fn expected_volumes(tree: &FileTree, file: Option<&str>, image_volumes: &[String]) -> Option<String> {
    let volumes = declared(tree, file, image_volumes);
    let mut named: Vec<String> =
        volumes.iter().take(MAX_NAMED).map(|(path, origin)| format!("{path} ({origin})")).collect();
    named.extend((volumes.len() > MAX_NAMED).then(|| format!("and {} more", volumes.len() - MAX_NAMED)));
    (!named.is_empty()).then(|| format!("the app expects a volume at {}", named.join(", ")))
}

/// The paths of the volumes, each with the place that declares it.
fn declared(tree: &FileTree, file: Option<&str>, image_volumes: &[String]) -> BTreeMap<String, String> {
    let given = file.map(|file| Location { file: file.to_owned(), ..Location::default() });
    let recipe = given.or_else(|| locate(tree)).and_then(|it| dockerfile::read(tree, it).ok()).unwrap_or_default();
    let mut volumes = BTreeMap::new();
    let mut add = |path: &str, origin: &str| {
        if !is_disposable(path) && !is_configuration(path) {
            volumes.entry(path.trim_end_matches('/').to_owned()).or_insert_with(|| origin.to_owned());
        }
    };
    recipe.volumes.iter().for_each(|path| add(path, &recipe.location.file));
    image_volumes.iter().for_each(|path| add(path, "the image"));
    for service in own_services(tree, &recipe.location.file) {
        let origin = format!("`{}` in {}", service.name, service.file);
        let mounts = service.mounts.iter().filter(|mount| service.build.is_some() || !is_of_database_server(mount));
        mounts.filter(|mount| !is_source(tree, mount)).for_each(|mount| add(&mount.target, &origin));
    }
    let fly = tree.toml("fly.toml").ok().flatten().unwrap_or_default();
    let mounts = fly["mounts"].as_array().into_iter().flatten().chain([&fly["mounts"]]);
    mounts.filter_map(|mount| mount["destination"].as_str()).for_each(|path| add(path, "fly.toml"));
    let mut documented = implied_volumes::readme_mounts(tree);
    documented.retain(|mount| !is_of_database_server(mount));
    documented.iter().filter(|mount| !is_source(tree, mount)).for_each(|mount| add(&mount.target, "the README"));
    volumes
}

/// Whether the project puts an SQLite database into each of its volumes, and shows no sign of storing other files.
pub(crate) fn has_only_sqlite_volumes(tree: &FileTree, file: Option<&str>, image_volumes: &[String]) -> bool {
    let recipes = compose::files(tree).into_iter().chain(locate(tree).map(|location| location.file));
    let mut texts: Vec<String> = recipes.filter_map(|file| tree.read(&file)).collect();
    texts.extend(tree.sources(&SOURCE_EXTENSIONS).into_iter().map(|(_, text)| text));
    let database = pattern!(r#"([\w.-]+)["']?\s*[/,]\s*["']?[\w.-]+\.(?:db|sqlite3?)\b"#);
    let found = texts.iter().flat_map(|text| database.captures_iter(text));
    let directories: Vec<String> = found.map(|path| path[1].to_owned()).collect();
    let has_database = |path: &String| directories.iter().any(|directory| directory == file_name(path));
    declared(tree, file, image_volumes).keys().all(has_database) && implied_volumes::source_warning(tree).is_none()
}

/// Whether the mount belongs to a database's container, whatever that is called.
fn is_of_database_server(mount: &Mount) -> bool {
    let directories = pattern!(r"^/(?:(?:var/lib|bitnami)/(?:postgres|pgsql|mysql|mariadb)|docker-entrypoint-initdb)");
    directories.is_match(&mount.target)
}

/// Whether `warning` is a [`volume_warning`] of declared volumes, as opposed to suspected ones.
pub fn is_data_loss(warning: &str) -> bool {
    warning.starts_with(DATA_LOSS)
}

fn unread_volumes(tree: &FileTree) -> Option<String> {
    let has_volumes = |file: &String| tree.read(file).is_none_or(|text| text.contains("volumes"));
    let cause = compose::files(tree).into_iter().filter(has_volumes).find_map(|file| tree.yaml(&file).err())?;
    Some(format!("{cause}; if it gives the app a volume, those files will be lost, because Whisp has no volumes"))
}

/// Whether the volume holds logs, or what a build, the system or a cache provides again.
fn is_disposable(path: &str) -> bool {
    let disposable = pattern!(
        r"(?x)^/(?:tmp|run|dev|sys|proc|go|var/(?:run|tmp|cache|log)|etc/(?:localtime|timezone|ssl))(?:/|$)
        |/(?:node_modules|vendor|bundle|target|dist|build|coverage|static|staticfiles|tmp|logs?|\.?venv|cache|__pycache__)/?$
        |/(?:\.(?:cache|next|nuxt|m2|npm|yarn|pnpm-store|gradle|cargo)|cargo/registry|go/pkg)(?:/|$)"
    );
    disposable.is_match(path)
}

/// Whether the volume at `path` is a configuration file, or gives the app credentials.
fn is_configuration(path: &str) -> bool {
    let credentials = pattern!(
        r"(?x)/(?:\.(?:aws|azure|ssh|kube|gitconfig|netrc|npmrc|config/gcloud)|certs)(?:/|$)
        |/(?:credentials|key|service[-_]account[\w-]*)\.json$"
    );
    has_extension(path, &CONFIGURATION_EXTENSIONS) || credentials.is_match(path)
}

/// Whether the mount only brings the project's code or configuration into the container.
fn is_source(tree: &FileTree, mount: &Mount) -> bool {
    let Some(path) = mount.source.as_deref() else { return false };
    if has_word(path, &["data", "uploads", "media", "storage", "sqlite", "sqlite3"]) || path.ends_with(".db") {
        return false;
    }
    let is_file = tree.has(path) || has_extension(path, &CONFIGURATION_EXTENSIONS) || path.ends_with("config.json");
    let is_resource =
        |file: &str| has_extension(file, &RESOURCE_EXTENSIONS) || has_extension(file, &CONFIGURATION_EXTENSIONS);
    let is_written_by_author = |file: &str| {
        has_extension(file, &SOURCE_EXTENSIONS) || is_resource(file) && has_word(path, &RESOURCE_DIRECTORIES)
    };
    is_file || !tree.subtree(path).find(3, &[], is_written_by_author).is_empty()
}
