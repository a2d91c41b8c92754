//! Stops at an entity that calls a namespace which was purged after the entity was written.
//!
//! Such an entity is dead although it is stored as declared, and any write would lead it to the name's next user. That
//! decision needs a command of its own.

use base64::{Engine, engine::general_purpose::STANDARD};
use whisp_client::{Error, Name};
use whisp_plan::{quoted_names::named_namespaces, shell::quote};

use super::plan::Planner;
use crate::{
    host::{self, Stored},
    project::{Action, Entity, Reference, Spec, split_package},
    swagger,
};

impl Planner<'_> {
    /// Adds to `self.problems` if the manifest keeps a purged namespace of `stored`, the entity of the same name.
    pub(super) fn check_purged(&mut self, entity: &Entity, stored: &Stored) {
        let (purged, name) = (&stored.purged_namespaces, quote(&entity.name));
        if purged.is_empty() {
            return;
        }
        let if_purged = |target: &Reference| Some(self.resolve(target).namespace).filter(|it| purged.contains(it));
        let (kept, command) = match &entity.spec {
            Spec::Sequence(components) => {
                let steps = stored.exec["components"].as_array().into_iter().flatten();
                let steps: Vec<&str> = steps.filter_map(|step| step.as_str()).collect();
                let flag =
                    if steps.is_empty() { String::new() } else { format!(" --sequence {}", quote(&steps.join(","))) };
                (components.iter().find_map(if_purged), format!("whisp action update {name}{flag}"))
            }
            Spec::Action(action) => (self.named_by(entity, action, purged), format!("whisp action update {name}")),
            Spec::Rule { action, .. } => {
                let targets = [&stored.trigger, &stored.action].into_iter().filter_map(host::rule_target);
                let targets: Vec<String> = targets.map(|target| quote(&target.to_string())).collect();
                (if_purged(action), format!("whisp rule update {name} {}", targets.join(" ")))
            }
            _ => return,
        };
        kept.iter().for_each(|namespace| self.refuse_purged(entity, namespace, &command));
    }

    /// The first of `namespaces` that a conductor's code or inputs name.
    fn named_by(&self, entity: &Entity, action: &Action, namespaces: &[String]) -> Option<String> {
        let package = self.declared.get(&("packages", split_package(&entity.name).0.to_owned()));
        let inputs = entity.parameters.values().chain(package.into_iter().flat_map(|it| it.parameters.values()));
        let code = action.code.iter().map(|code| STANDARD.decode(code).unwrap_or_else(|_| code.clone().into_bytes()));
        let texts: Vec<Vec<u8>> = inputs.map(|input| input.value.to_string().into_bytes()).chain(code).collect();
        named_namespaces(namespaces, texts.iter().map(Vec::as_slice)).into_iter().next()
    }

    /// For a binding that cannot be read. If it is listed and its package can be read, a purge has ended it.
    pub(super) fn check_unreadable_binding(&mut self, entity: &Entity, provider: &Name) -> Result<(), Error> {
        if provider.namespace == self.host.namespace || provider.namespace == "whisk.system" {
            return Ok(());
        }
        let listed = self.host.list("packages")?.remove(&entity.name).and_then(|listed| listed.provider());
        if listed.as_ref() == Some(provider) && self.lookup("packages", provider)?.found().is_some() {
            let command =
                format!("whisp package bind --overwrite {} {}", quote(&provider.to_string()), quote(&entity.name));
            self.refuse_purged(entity, &provider.namespace, &command);
        }
        Ok(())
    }

    /// For a route or an API that has been planned. A route that is not written leaves the others of its API alone.
    pub(super) fn check_purged_api(&mut self, entity: &Entity, is_written: bool) {
        let (base_path, document) = match &entity.spec {
            Spec::Api(document) => (&entity.name, Some(document)),
            Spec::Route(route) if is_written => (&route.base_path, None),
            _ => return,
        };
        let Some(stored) = self.apis.as_ref().and_then(|apis| apis.get(base_path)) else { return };
        let is_kept = |namespace: &&String| document.is_none_or(|document| swagger::calls(document, namespace));
        if let Some(namespace) = stored.purged_namespaces.iter().find(is_kept).cloned() {
            let command = format!("whisp api get {} > api.json && whisp api create -c api.json", quote(base_path));
            self.refuse_purged(entity, &namespace, &command);
        }
    }

    fn refuse_purged(&mut self, entity: &Entity, namespace: &str, command: &str) {
        let (kind, name) = (entity.kind(), &entity.name);
        self.problems.push(entity.at.problem(format!(
            "the {kind} `{name}` depends on the namespace `{namespace}`, which was purged and may belong to somebody else \
             now; stop using that name, or accept its new user with `{command}` and deploy again"
        )));
    }
}
