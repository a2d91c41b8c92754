//! The services of a project's Compose files.
//!
//! Source: compose-spec/compose-spec, `05-services.md` and `build.md`.

use serde_json::Value;

use super::location::{Location, deployment_files, has_word};
use crate::{
    FileTree,
    paths::{file_name, parent, resolve},
};

const MAX_FILES: usize = 20;
/// Words in the names of the servers that run beside an app.
const BACKING_SERVICES: &str = "adminer azurite caddy cassandra certbot clickhouse cockroach couchdb dragonfly dynamodb \
    elasticsearch etcd grafana influxdb jaeger kafka keycloak kibana localstack loki maildev mailhog mailpit mariadb \
    meilisearch memcached minio mongo mongodb mosquitto mssql mysql nats neo4j nginx ollama opensearch pgadmin4 \
    pgvector phpmyadmin postgis postgres postgresql prometheus qdrant rabbitmq redis redpanda solr timescaledb traefik \
    letsencrypt proxy typesense valkey watchtower weaviate zookeeper";

pub(super) struct Service {
    pub file: String,
    pub name: String,
    pub image: String,
    pub build: Option<Location>,
    /// Those that are writable and outlive the container.
    pub mounts: Vec<Mount>,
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

pub(super) fn services(tree: &FileTree) -> Vec<Service> {
    let mut services = Vec::new();
    for file in files(tree) {
        let document = tree.yaml(&file).unwrap_or_default();
        for (name, service) in document["services"].as_object().into_iter().flatten() {
            let volumes = service["volumes"].as_array().into_iter().flatten();
            services.push(Service {
                file: file.clone(),
                name: name.clone(),
                image: text(&service["image"]).unwrap_or_default(),
                build: build(parent(&file), &service["build"]),
                mounts: volumes.filter_map(|volume| mount(parent(&file), volume)).collect(),
            });
        }
    }
    services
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

fn mount(directory: &str, volume: &Value) -> Option<Mount> {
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
