//! `…/actions`: management. Invocations are in `invoke.rs`.

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{
    ByteSize, EntityName, ErrorCode, FullyQualifiedName, RawJson,
    app::ingress::{ACCESS_ANNOTATION, AppAccess},
    entity::{
        Entity, ExecBody,
        action::{ActionContent, ActionDocument, ActionSettings, ActionSummary},
    },
    error::Malformed,
    json::Members,
    messages,
};
use whisp_containers::{
    kinds::BUILTIN,
    runtime::archive::{Format, Limits, measure},
};
use whisp_entities::{
    Entities,
    actions::{ActionWithCode, ActionsHome, PutAction, build::as_text, large_files},
    resolve::purged::PurgedNamespaces,
};

use super::large_code::{self, without_partial_code};
use crate::api::{
    request::{
        body::{Body, BodyPermit, MAX_BODY, ReadBody, blocking},
        collections,
        error::ApiError,
        extract::{Call, Paging},
        large,
        respond::{self, WithPurged, json_error},
        roles, visible,
    },
    whisp::{builds, versions},
};

const COLLECTION: &str = "actions";
const BUILTIN_COPY: &str =
    "Built-in actions cannot be created or copied. Bind their package, or create a sequence of one action instead.";

/// `GET …/actions`: 200 list or count · 403 not the caller's.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, COLLECTION)?;
    list_of(call, ActionsHome::Namespace(namespace), paging).await
}

/// `GET …/actions/{package}/`: 200 list or count · 403 not to be read · 404 no such package · 409 no package.
pub async fn list_package(call: &Call, package: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let paging = match call.query.paging(&call.state, COLLECTION) {
        Ok(paging) => paging,
        Err(error) => {
            // Authorization errors take precedence.
            call.state.entities.check_reach(&call.caller.namespace, package).await?;
            return Err(error);
        }
    };
    list_of(call, ActionsHome::Package(package), paging).await
}

async fn list_of(call: &Call, home: ActionsHome, paging: Paging) -> Result<HttpResponse, ApiError> {
    let (entities, caller) = (&call.state.entities, &call.caller.namespace);
    if paging.count {
        let total = entities.count_actions(caller, home).await?;
        return Ok(respond::count(COLLECTION, paging.counted(total)));
    }
    let names = entities.list_actions(caller, home, paging.skip, paging.limit).await?;
    large::in_pieces(call, None, || large::entities(call, &names, summary)).await
}

fn summary(entity: &Entity) -> serde_json::Result<Option<String>> {
    let Entity::Action(action) = entity else { return Ok(None) };
    serde_json::to_string(&ActionSummary::from(as_text(action).as_ref().unwrap_or(action))).map(Some)
}

/// `GET …/actions/[{package}/]{name}?code=&version=&inherited=&digests=&largeFiles=`: 200 · 403 · 404 · 409 something else by
/// that name · 413 the code is too large to return.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let with_code = call.query.boolean("code", true);
    let entities = &call.state.entities;
    let pin = versions::pinned_version(call)?;
    let resolved = entities.resolve_version(&call.caller.namespace, &name, pin).await;
    if let (Some(_), Ok(pinned)) = (pin, &resolved) {
        roles::check_pinned(call, &name, pinned).await?;
    }
    if resolved.is_err() && with_code.is_err() {
        call.may_read(&name, &resolved).await?;
    }
    let (with_code, resolved) = (with_code?, resolved?);
    let code = resolved.action.exec.code().filter(|_| with_code);
    // Reserve memory before loading the code: many clients may request large code at once.
    let size = code.map_or(0, |code| code.size) + resolved.parameters.size() + resolved.action.annotations.size();
    let permit = call.bodies.reserve(&call.caller.namespace, size).await?;
    let _reading = builds::admit_read(call, code.map_or(0, |code| code.size)).await;
    let code = if with_code { entities.code(&resolved).await? } else { None };
    let mut found = ActionWithCode {
        action: resolved.action.clone(),
        code,
        merged: Some(resolved.parameters_shown_to(&call.caller.namespace)),
        binding: resolved.binding.clone(),
    };
    if !call.query.boolean("inherited", true)? {
        // Other namespaces must not see its variables and encrypted parameters.
        call.must_own(&found.action.path.namespace, &name)?;
        found.merged = Some(found.action.parameters.clone());
    }
    if call.query.boolean("digests", false)? {
        call.must_own(&found.action.path.namespace, &name)?;
        // `whisp deploy` compares with this response, and must repair lost dependencies as it does lost code.
        if let Some(layer) = resolved.build.as_ref().and_then(|record| record.layer.as_ref()).filter(|_| with_code)
            && !entities.has_layer(layer).await
        {
            return Err(ApiError::unavailable("The action's installed dependencies cannot be read. Deploy it again."));
        }
        if with_code && large_files::are_lost(entities, &resolved.action).await {
            return Err(ApiError::unavailable("The action's large files cannot be read. Deploy it again."));
        }
        found.merged.iter_mut().for_each(|parameters| visible::digest_encrypted(entities.keyring(), parameters));
    }
    found.merged.iter_mut().for_each(|parameters| visible::hide_values(call.access.role, parameters));
    let role = visible::role_towards(call.access.role, &call.caller.namespace, &found.action.path.namespace);
    visible::hide_annotations(role, &mut found.action.annotations);
    if with_code && resolved.app.is_some() {
        // Only the current version has the settings, and `resolved` may be an earlier one.
        let access = entities.resolve(&call.caller.namespace, &name).await?.ingress.access;
        if access != AppAccess::Public {
            // The code of a site is its content.
            call.must_own(&found.action.path.namespace, &name)?;
            found.action.annotations.set(ACCESS_ANNOTATION, RawJson::string(access.as_str()));
        }
    }
    large_code::check_readable(call, &found)?;
    let purged = PurgedNamespaces { entities, user: &call.caller.namespace };
    let purged_namespaces = purged.of_action(&resolved, found.code.clone()).await?;
    shown_with(found, purged_namespaces, !with_code, permit).await
}

/// `PUT …/actions/[{package}/]{name}?overwrite=&canary=&rollout=&build=&stream=&noCache=&checked=&ifMatch=`: 200 the stored action ·
/// 400 · 403 · 404 no such package · 409 already exists, wrong entity type, no code during a canary, or
/// a rollout or concurrent update · 413 · 429 too many builds.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    entities.check_home(&call.caller.namespace, &name).await?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let decode = decoder(call, call.query.boolean("overwrite", false)).await?;
    let (put, mut permit) = body.decode(decode).await?;
    let mut put = check_archive(put, builds::max_code_size(call)).await?;
    let (delivery, if_match) = (versions::delivery(call)?, collections::if_match(call)?);
    if let Some(scope) = entities.needs_build(&name, &mut put, call.query.boolean("build", false)?).await? {
        return Box::pin(builds::put(call, name, put, scope, delivery, if_match, permit)).await;
    }
    let mut _reading = None;
    if put.content.exec.is_none() {
        // The response includes the stored code.
        drop(permit);
        let size = entities.code_size(&name).await?;
        permit = call.bodies.reserve(&call.caller.namespace, size).await?;
        _reading = builds::admit_read(call, size).await;
    }
    let written = entities.put_version(name, put, delivery, if_match).await?;
    call.state.prefetch(&written.action).await;
    shown(without_partial_code(written), false, permit).await
}

/// Returns `put`, unless its code is an archive that no node would unpack.
async fn check_archive(put: PutAction, max_size: ByteSize) -> Result<PutAction, ApiError> {
    fn archive(put: &PutAction) -> Option<&[u8]> {
        let (ExecBody::Managed { code, .. } | ExecBody::Blackbox { code: Some(code), .. }) =
            put.content.exec.as_ref()?
        else {
            return None;
        };
        Format::of(&code.bytes).map(|_| code.bytes.as_slice())
    }
    if archive(&put).is_none() {
        return Ok(put);
    }
    let limits = Limits { bytes: max_size.bytes(), ..Limits::default() };
    let checked = blocking(move || measure::check(archive(&put).unwrap_or_default(), limits).map(|()| put)).await?;
    checked.map_err(|cause| ApiError::new(ErrorCode::TooLarge, format!("The code was not stored, because {cause}.")))
}

/// `DELETE …/actions/[{package}/]{name}`: 200 what it was · 400 in a binding · 403 · 404 · 409.
pub async fn delete(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    entities.check_home(&call.caller.namespace, &name).await?;
    // Reserve memory first: the request must not fail after the deletion.
    let size = entities.code_size(&name).await?;
    let permit = call.bodies.reserve(&call.caller.namespace, size).await?;
    let _reading = builds::admit_read(call, size).await;
    shown(without_partial_code(entities.delete_action(name).await?), false, permit).await
}

#[derive(Clone, Copy)]
struct Sizes {
    exec: ByteSize,
    large_files: ByteSize,
    parameters: ByteSize,
    annotations: ByteSize,
}

/// [`decode`] with the caller's limits.
pub(crate) async fn decoder(
    call: &Call,
    overwrite: Result<bool, ApiError>,
) -> Result<impl FnOnce(&ReadBody) -> Result<PutAction, ApiError> + use<>, ApiError> {
    let entities = call.state.entities.clone();
    let sizes = Sizes {
        parameters: entities.limits(&call.caller.namespace).await?.sizes.parameters,
        exec: entities.system_limits().exec,
        large_files: builds::max_code_size(call),
        annotations: entities.system_limits().parameters,
    };
    Ok(move |body: &ReadBody| decode(body, &entities, sizes, overwrite))
}

/// Validates the large members, their sizes, the query, then the rest. The order decides which error is reported.
fn decode(
    body: &ReadBody,
    entities: &Entities,
    sizes: Sizes,
    overwrite: Result<bool, ApiError>,
) -> Result<PutAction, ApiError> {
    let members = Members::parse(body.text()?)?;
    let mut content = ActionContent::from_json(&members, &*entities.cluster_kinds())
        .map_err(|error| if is_builtin(&members) { Malformed::new(BUILTIN_COPY) } else { error })?;
    let measured = [
        ("exec", content.exec.as_ref().map(|exec| exec.size()), sizes.exec),
        ("parameters", content.parameters.as_ref().map(|parameters| parameters.size()), sizes.parameters),
        ("annotations", content.annotations.as_ref().map(|annotations| annotations.size()), sizes.annotations),
        ("delAnnotations", members.optional("delAnnotations").map(|raw| raw.get().len() as u64), sizes.annotations),
    ];
    for (what, size, allowed) in measured {
        if let Some(size) = size.filter(|size| *size > allowed.bytes()) {
            return Err(ApiError::too_large(what, size, allowed));
        }
    }
    large_code::adopt_list(&mut content, sizes.large_files)?;
    let overwrite = overwrite?;
    Ok(PutAction { overwrite, content, settings: ActionSettings::from_json(&members)? })
}

/// Whether the body is that of a built-in action, as `wsk action create --copy` sends it.
fn is_builtin(members: &Members<'_>) -> bool {
    let exec = members.get("exec").and_then(|exec| Members::parse(exec.get()).ok());
    let kind = exec.and_then(|exec| serde_json::from_str::<String>(exec.get("kind")?.get()).ok());
    kind.is_some_and(|kind| kind == BUILTIN)
}

/// Renders the action. `with_binding` includes the binding it was resolved through. `permit` is held until the response
/// is sent; small responses need none.
pub(crate) async fn shown(
    found: ActionWithCode,
    with_binding: bool,
    permit: Option<BodyPermit>,
) -> Result<HttpResponse, ApiError> {
    shown_with(found, Vec::new(), with_binding, permit).await
}

async fn shown_with(
    found: ActionWithCode,
    purged_namespaces: Vec<String>,
    with_binding: bool,
    permit: Option<BodyPermit>,
) -> Result<HttpResponse, ApiError> {
    let write = move || -> Result<String, ApiError> {
        let ActionWithCode { action, code, merged, binding } = &found.as_sent();
        let document = ActionDocument::new(action, code.as_deref()).map_err(|error| {
            tracing::error!(action = %action.fqn(), %error, "failed to build action document");
            ApiError::new(ErrorCode::Internal, messages::CORRUPTED)
        })?;
        let document = match merged {
            Some(parameters) => document.with_parameters(parameters),
            None => document,
        };
        let document = if with_binding { document.through(binding.as_ref()) } else { document };
        serde_json::to_string(&WithPurged { document, purged_namespaces }).map_err(json_error)
    };
    Ok(match permit {
        Some(permit) => respond::large_json(blocking(write).await??, permit),
        None => respond::json_text(StatusCode::OK, write()?),
    })
}
