//! The build of `whisp action create` and `update`.

use std::path::Path;

use serde_json::{Value, json};
use whisp_plan::{BuildNeed, PlanSettings};

use crate::{
    Error,
    build::{BUILD_ANNOTATION, BUILT_ANNOTATION, BuildFlags, BuildRequest, PLAN_ANNOTATION, has_output, programs_in},
    commands::{
        entity::{Definition, Entity, Exec},
        values::{Values, raw},
    },
};

/// What the code of `definition`, which was read from `path`, needs by itself. `None` without code.
pub(super) fn request(definition: &Definition, annotations: &Values, path: Option<&Path>) -> Option<BuildRequest> {
    let Exec { kind, code, main, .. } = definition.exec.as_ref()?;
    let code = code.as_ref()?;
    let copied = annotations.get(BUILT_ANNOTATION).and_then(|record| serde_json::from_str(record.get()).ok());
    if annotations.contains_key(BUILD_ANNOTATION) || copied.as_ref().is_some_and(has_output) {
        return Some(BuildRequest::new(BuildNeed::Compilation));
    }
    Some(BuildRequest::for_action(kind, main.as_deref(), code, path))
}

/// Applies `flags` to the request and the annotations. The build secrets of the `stored` action stay.
pub(super) fn apply_flags(
    flags: &BuildFlags,
    stored: &Entity,
    request: &mut BuildRequest,
    annotations: &mut Values,
) -> Result<(), Error> {
    let given: Option<Value> = annotations.get(PLAN_ANNOTATION).and_then(|it| serde_json::from_str(it.get()).ok());
    let earlier = given.or_else(|| stored.annotation(PLAN_ANNOTATION));
    request.programs.required = programs_in(earlier.as_ref());
    if !request.builds() && request.programs.is_empty() && stored.annotation::<Value>(BUILD_ANNOTATION).is_none() {
        return flags.check_without_build().map_err(Error::Usage);
    }
    let build_secrets = flags.secrets(earlier.as_ref());
    request.has_secrets = !build_secrets.is_empty();
    request.no_cache = flags.no_cache;
    if request.has_secrets || earlier.is_some() && !flags.unset_build_secret.is_empty() {
        let settings = earlier.and_then(|settings| serde_json::from_value(settings).ok()).unwrap_or_default();
        annotations.insert(PLAN_ANNOTATION.to_owned(), raw(json!(PlanSettings { build_secrets, ..settings })));
    }
    Ok(())
}
