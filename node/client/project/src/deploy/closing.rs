//! Orders the steps of a plan so that an action which an API closes is never deployed without that API.
//!
//! APIs are usually written after their actions and deleted before them, so that no route leads nowhere. For an action that
//! only a key or token policy protects, that order would leave its own URL open in between.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::EntityName;
use serde_json::Value;
use whisp_api_spec::swagger::Definition;

use super::{
    Operation,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    host::Api,
    project::{Id, split_package},
};

/// The names of the actions that `document` closes. They lack the package, which may be a binding's.
pub(super) fn closed_names(document: &Value, namespace: &str) -> BTreeSet<String> {
    let Ok(namespace) = EntityName::new(namespace) else { return BTreeSet::new() };
    // Only another platform's gateway accepts a document that does not compile, and it closes nothing.
    let Ok(definition) = Definition::compile(document, &namespace) else { return BTreeSet::new() };
    definition.closed_targets(&namespace).map(|target| target.name.to_string()).collect()
}

/// Whether `step` writes or deletes one of the actions `names`.
pub(super) fn is_for_any(step: &Step, names: &BTreeSet<String>) -> bool {
    step.change.entity.collection() == "actions" && names.contains(split_package(&step.change.name).1)
}

/// Moves the writes of each API that begins to close an action to just before the writes of such actions. `steps` are in the
/// order of their kinds. `planned` and `stored` are the documents after and before them, by base path.
pub(super) fn write_apis_first(
    steps: &mut [Step],
    planned: &HashMap<String, Value>,
    stored: &BTreeMap<String, Api>,
    namespace: &str,
) {
    let (mut early_apis, mut closed) = (BTreeSet::new(), BTreeSet::new());
    for (base_path, document) in planned {
        let before = stored.get(base_path).map(|api| closed_names(&api.document, namespace)).unwrap_or_default();
        let newly_closed = &closed_names(document, namespace) - &before;
        if steps.iter().any(|step| is_for_any(step, &newly_closed)) {
            early_apis.insert(base_path.as_str());
            closed.extend(newly_closed);
        }
    }
    steps.sort_by_key(|step| match step.change.entity {
        EntityKind::Package | EntityKind::Binding => 0,
        EntityKind::Action if !is_for_any(step, &closed) => 0,
        _ if base_path(step).is_some_and(|base_path| early_apis.contains(base_path)) => 1,
        _ => 2,
    });
}

/// The writes of APIs that [`write_apis_first`] has moved. They must stay ahead of new actions.
pub(super) fn early_apis(steps: &[Step]) -> BTreeSet<Id> {
    let writes_action =
        |step: &Step| step.change.operation != Operation::Delete && step.change.entity.collection() == "actions";
    let earlier = &steps[..steps.iter().rposition(writes_action).unwrap_or(0)];
    earlier.iter().filter(|step| base_path(step).is_some()).map(Step::id).collect()
}

/// The base path of the API that `step` writes.
fn base_path(step: &Step) -> Option<&str> {
    match (step.change.entity, step.requests.first()) {
        (EntityKind::Api, _) => Some(&step.change.name),
        (EntityKind::Route, Some(Request::Post(_, body))) => body["apidoc"]["gatewayBasePath"].as_str(),
        _ => None,
    }
}
