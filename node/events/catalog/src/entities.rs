//! Turns declarations into the entities that are stored.

use protocol::{
    EntityName, EntityPath, RawJson,
    annotations::{EXEC, FEED, PARAMETERS, PROVIDE_API_KEY},
    entity::{self, ActionLimits, CodeRef, Exec, Parameters, SemVer},
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use whisp_containers::kinds::BUILTIN;

use crate::{
    NAMESPACE,
    definition::{Action, Package, Parameter, Run},
};

/// What clients show as the code of every built-in action.
pub(crate) const CODE: &str = "This action is built into Whisp.\n";
pub(crate) const LOGS_MB: u32 = 10;
const TIMEOUT_MS: u32 = 60_000;
const FUNCTION_MEMORY_MB: u32 = 128;

pub(crate) fn name(text: &str) -> EntityName {
    EntityName::new(text).expect("a test builds every built-in entity")
}

/// At the first version, and without a time of update.
pub(crate) fn package(package: &Package) -> entity::Package {
    entity::Package {
        namespace: name(NAMESPACE),
        name: name(package.name),
        version: SemVer::FIRST,
        publish: true,
        binding: None,
        parameters: Parameters::default(),
        annotations: documentation(package.description, package.parameters),
        updated_ms: 0,
    }
}

/// At the first version, and without a time of update.
pub(crate) fn action(package: &Package, action: &Action) -> entity::Action {
    let is_feed = matches!(action.run, Run::Feed);
    let sample = |text| serde_json::from_str::<Value>(text).expect("a test builds every built-in entity");
    let mut annotations = documentation(action.description, action.parameters);
    annotations.set("sampleInput", sample(action.sample_input));
    annotations.set("sampleOutput", sample(action.sample_output));
    if is_feed {
        annotations.set(FEED, true);
    }
    annotations.set(PROVIDE_API_KEY, false);
    annotations.set(EXEC, RawJson::string(BUILTIN));
    let code = CodeRef { sha256: Sha256::digest(CODE).into(), size: CODE.len() as u64, binary: false, inline: true };
    // Without memory, the container of a feed action bypasses the pools.
    let memory_mb = if is_feed { 0 } else { FUNCTION_MEMORY_MB };
    entity::Action {
        path: EntityPath::package(name(NAMESPACE), name(package.name)),
        name: name(action.name),
        version: SemVer::FIRST,
        publish: false,
        exec: Exec::Managed { kind: BUILTIN.to_owned(), main: None, code },
        parameters: Parameters::default(),
        annotations,
        limits: ActionLimits { timeout_ms: TIMEOUT_MS, memory_mb, logs_mb: LOGS_MB, concurrency: 1, instances: None },
        updated_ms: 0,
    }
}

fn documentation(description: &str, parameters: &[Parameter]) -> Parameters {
    let describe = |parameter: &Parameter| {
        let Parameter { name, description, required, bind_time, .. } = *parameter;
        let mut shown =
            json!({ "name": name, "description": description, "required": required, "bindTime": bind_time });
        if parameter.is_hidden() {
            shown["type"] = json!("password");
        }
        shown
    };
    let mut annotations = Parameters::default();
    annotations.set("description", RawJson::string(description));
    annotations.set(PARAMETERS, parameters.iter().map(describe).collect::<Value>());
    annotations
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use whisp_feeds::{source::Source, sources};
    use whisp_public_api::packages::BuiltinPackage;

    use super::*;
    use crate::packages;

    #[test]
    fn every_declaration_is_complete_and_unique() {
        let mut names = BTreeSet::new();
        for declared in packages::ALL {
            assert!(names.insert(package(declared).fqn().to_string()) && !declared.description.is_empty());
            for member in declared.actions {
                let stored = action(declared, member);
                let name = stored.fqn().to_string();
                for key in ["sampleInput", "sampleOutput"] {
                    assert!(stored.annotations.get(key).unwrap().as_str().starts_with('{'), "{key} of {name}");
                }
                assert!(!member.description.is_empty(), "{name}");
                assert!(names.insert(name), "{} is declared twice", member.name);
            }
        }
    }

    #[test]
    fn every_credential_and_destination_is_guarded() {
        let free = ["user", "username", "clientCertificate", "dbname", "repository", "channel"];
        for package in packages::ALL {
            let declared: Vec<_> =
                BuiltinPackage::named(package.name).iter().flat_map(|it| it.all_parameters()).collect();
            for parameter in package.actions.iter().flat_map(|action| action.parameters).chain(package.parameters) {
                let guards = |it: &Parameter| (it.name, it.credential, it.destination);
                let is_marked = parameter.credential.is_some() || parameter.destination.is_some();
                let is_guarded = is_marked && declared.iter().any(|it| guards(it) == guards(parameter));
                let is_free = !is_marked && (!parameter.bind_time || free.contains(&parameter.name));
                assert!(is_guarded || is_free, "{} of {}", parameter.name, package.name);
            }
        }
    }

    #[test]
    fn the_feed_actions_are_those_of_the_sources() {
        let all: [&dyn Source; 10] = [
            &sources::alarms::Alarms,
            &sources::couchdb::CouchDb,
            &sources::github::GitHub,
            &sources::incidents::IncidentSource,
            &sources::kafka::Kafka,
            &sources::mqtt::Mqtt,
            &sources::postgres::Postgres,
            &sources::s3::S3,
            &sources::state::State,
            &sources::webhook::Webhook,
        ];
        let served: BTreeSet<String> =
            all.iter().flat_map(|source| source.actions()).map(|&path| path.into()).collect();
        let declared = packages::ALL.into_iter().flat_map(|package| {
            let feeds = package.actions.iter().filter(|action| matches!(action.run, Run::Feed));
            feeds.map(|action| format!("{}/{}", package.name, action.name))
        });
        assert_eq!(declared.collect::<BTreeSet<_>>(), served);
        for source in all {
            let package = BuiltinPackage::of_source(source.name()).unwrap();
            assert!(source.actions().iter().all(|path| path.starts_with(&format!("{}/", package.name))));
            assert_eq!(package.source.as_ref().unwrap().feeds.len(), source.actions().len());
        }
    }
}
