//! The services of a project's Compose files.
//!
//! Source: compose-spec/compose-spec, `05-services.md` and `build.md`.

use serde_json::Value;

use super::location::{Location, deployment_files, has_word};
use crate::{
    FileTree,
    paths::{file_name, parent, resolve},
    shell,
};

const MAX_FILES: usize = 20;
/// Words in the names of the servers that run beside an app.
const BACKING_SERVICES: &str = "adminer azurite caddy cassandra certbot clickhouse cockroach couchdb dragonfly dynamodb \
    elasticsearch etcd grafana influxdb jaeger kafka keycloak kibana localstack loki maildev mailhog mailpit mariadb \
    meilisearch memcached minio mongo mongodb mosquitto mssql mysql nats neo4j nginx ollama opensearch pgadmin4 \
    pgvector phpmyadmin postgis postgres postgresql prometheus qdrant rabbitmq redis redpanda solr timescaledb traefik \
    coturn letsencrypt proxy typesense valkey watchtower weaviate zookeeper";

pub struct ComposeService {
    pub file: String,
    pub name: String,
    pub image: String,
    pub build: Option<Location>,
    /// Replaces the image's, unless it is empty.
    pub command: String,
    /// Only their names.
    pub variables: Vec<String>,
    /// Those that are writable and outlive the container.
    pub(super) mounts: Vec<Mount>,
}

pub(super) struct Mount {
    /// The path in the project, for a bind mount.
    pub source: Option<String>,
    pub target: String,
}

pub(super) fn is_backing_service(name: &str) -> bool {
    has_word(name, &BACKING_SERVICES.split(' ').collect::<Vec<_>>())
}

/// The Compose files other than those for development and tests.
pub(super) fn files(tree: &FileTree) -> Vec<String> {
    let mut files =
        deployment_files(tree, |path| pattern!(r"^(?:docker-)?compose(?:[._-].+)?\.ya?ml$").is_match(file_name(path)));
    files.retain(|path| !has_word(path, &["dev", "development", "local", "test", "tests", "e2e", "ci"]));
    files.truncate(MAX_FILES);
    files
}

pub(super) fn services(tree: &FileTree) -> Vec<ComposeService> {
    let mut services = Vec::new();
    for file in files(tree) {
        let document = tree.yaml(&file).unwrap_or_default();
        for (name, service) in document["services"].as_object().into_iter().flatten() {
            let volumes = service["volumes"].as_array().into_iter().flatten();
            services.push(ComposeService {
                file: file.clone(),
                name: name.clone(),
                image: text(&service["image"]).unwrap_or_default(),
                build: build(parent(&file), &service["build"]),
                command: command(service),
                variables: variables(&service["environment"]),
                mounts: volumes.filter_map(|volume| mount(parent(&file), volume)).collect(),
            });
        }
    }
    services
}

/// The services that run this project. A file that builds none of them runs the project's published image.
pub fn own_services(tree: &FileTree, dockerfile: &str) -> Vec<ComposeService> {
    let is_built = |it: &ComposeService| it.build.as_ref().is_some_and(|it| it.context == "." || it.file == dockerfile);
    let mut services = services(tree);
    services.retain(|it| {
        let repository = it.image.split(':').next().filter(|_| !is_built(it)).unwrap_or_default();
        !has_word(&it.name, &["db", "database"]) && !is_backing_service(&format!("{} {repository}", it.name))
    });
    let building: Vec<String> = services.iter().filter(|it| is_built(it)).map(|it| it.file.clone()).collect();
    services.retain(|it| is_built(it) || !building.contains(&it.file));
    services
}

/// The names in a service's `environment`, except those that are empty by default.
fn variables(environment: &Value) -> Vec<String> {
    let list = environment.as_array().into_iter().flatten().filter_map(text);
    let listed = list.filter(|entry| entry.split_once('=').is_none_or(|(_, value)| !value.is_empty()));
    let listed = listed.filter_map(|entry| entry.split('=').next().map(str::to_owned));
    let map = environment.as_object().into_iter().flatten();
    let mapped = map.filter(|(_, value)| text(value).as_deref() != Some(""));
    listed.chain(mapped.map(|(name, _)| name.clone())).collect()
}

fn command(service: &Value) -> String {
    let parts = [&service["entrypoint"], &service["command"]].into_iter().flat_map(|part| match part {
        Value::Array(words) => words.iter().filter_map(text).map(|word| shell::quote(&word)).collect(),
        line => Vec::from_iter(text(line)),
    });
    Vec::from_iter(parts).join(" ")
}

/// A string in which each variable is replaced with its default, or else written as `$NAME`.
fn text(value: &Value) -> Option<String> {
    let defaults = pattern!(r"\$\{\w+:?-([^}]*)\}").replace_all(value.as_str()?, "$1");
    Some(pattern!(r"\$\{(\w+)[^}]*\}").replace_all(&defaults, "$$$1").replace("$PWD", "."))
}

fn build(directory: &str, build: &Value) -> Option<Location> {
    let context = match build {
        Value::Object(_) => text(&build["context"]).unwrap_or_default(),
        short => text(short)?,
    };
    let context = resolve(directory, &context)?;
    let file = resolve(&context, text(&build["dockerfile"]).as_deref().unwrap_or("Dockerfile"))?;
    Some(Location { file, context, target: text(&build["target"]) })
}

pub(super) fn mount(directory: &str, volume: &Value) -> Option<Mount> {
    let (source, target) = match text(volume) {
        Some(short) => {
            let parts = pattern!(r"^(?:(.+):)?([/$][^:]*)(?::([\w,]+))?$").captures(short.trim())?;
            if parts.get(3).is_some_and(|options| has_word(options.as_str(), &["ro"])) {
                return None;
            }
            (parts.get(1).map(|source| source.as_str().to_owned()), parts[2].to_owned())
        }
        None if volume["read_only"] == true || volume["type"] == "tmpfs" => return None,
        None => (text(&volume["source"]), text(&volume["target"])?),
    };
    let source = source.filter(|source| source.starts_with('.')).and_then(|source| resolve(directory, &source));
    Some(Mount { source, target })
}
