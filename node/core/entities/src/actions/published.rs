//! Refuses a version that would show visitors what its author has not meant for them. Every client's upload passes
//! here, and so does the output of a build.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::{
    FullyQualifiedName, annotations,
    app::{App, ingress::AppAccess},
    entity::{Action, Entity, Exec},
};
use whisp_base::text;
use whisp_jobs::archive::listing::{self, ListedFile};
use whisp_plan::{
    paths::{file_name, join},
    secret_files::{self, IGNORE_FILE, PublishedNames},
    site_login,
};
use whisp_public_api::settings::{Annotated, Subject, protection};
use whisp_site_rules::{Project, READ_LIMIT, SiteRules, is_named_in};

use super::build::source_of;
use crate::{EntityError, Source, rollouts::is_app};

const MAX_IGNORE_BYTES: u64 = 1 << 20;

/// Checks the annotations that `action` has once a request is merged with the stored ones.
pub(super) fn check_annotations(action: &Action) -> Result<(), EntityError> {
    let entity = match action.exec {
        _ if is_app(action) => Annotated::App,
        Exec::Sequence { .. } => Annotated::Sequence,
        _ => Annotated::Function,
    };
    let subject = Subject { is_complete: true, ..Subject::new(entity, &action.annotations) };
    let refusal = protection::refusals(&subject).next();
    refusal.map_or(Ok(()), |(_, text)| Err(EntityError::bad_request(text)))
}

/// Whether anyone may call `action`.
pub(super) fn is_open(action: &Action) -> bool {
    annotations::is_web_exported(&action.annotations) && annotations::required_web_auth(&action.annotations).is_none()
}

/// Checks the package of an action that [`is_open`]. An earlier release may have stored one that asks for a login.
pub(super) fn check_package(source: &impl Source, name: &FullyQualifiedName) -> Result<(), EntityError> {
    let Some((_, Entity::Package(package))) = source.entity(name)? else { return Ok(()) };
    let subject = Subject::new(Annotated::Package, &package.annotations);
    let refusal = protection::refusals(&subject).next();
    refusal.map_or(Ok(()), |(_, text)| Err(EntityError::bad_request(format!("Update the package '{name}'. {text}"))))
}

/// Checks the new `code` of an app that will have this `access`.
pub(super) fn check_files(action: &Action, code: &Bytes, access: AppAccess) -> Result<(), EntityError> {
    let Some(app) = App::of(action).map_err(EntityError::bad_request)? else { return Ok(()) };
    // What cannot be listed cannot be served or unpacked either, which the rollout reports.
    let source = source_of(action, code);
    let dir = app.files.as_ref().map(|files| files.dir.as_str());
    let served = dir.and_then(|dir| listing::list(code, dir).ok()).unwrap_or_default();
    let sent = listing::list(&source, "").unwrap_or_default();
    let mut files: BTreeMap<String, &ListedFile<'_>> = sent.iter().map(|file| (file.path.clone(), file)).collect();
    files.extend(served.iter().map(|file| (join(dir.unwrap_or("."), &file.path), file)));

    let head = |path: &str, limit| files.get(path)?.head(limit);
    if access == AppAccess::Public
        && let Some(refusal) = site_login::refusal(&app, files.keys().map(String::as_str), head)
    {
        return Err(EntityError::bad_request(format!("The file {refusal}.")));
    }
    let ignore_file = text::scan(&head(IGNORE_FILE, MAX_IGNORE_BYTES).unwrap_or_default());
    if !app.no_web {
        let project = Project { head: &head, is_excluded: &|path| is_named_in(&ignore_file, path) };
        check_rules(&project, dir, &served, source.len() < code.len())
            .map_err(|refusal| EntityError::bad_request(format!("{refusal}.")))?;
    }
    let published = PublishedNames::of(&ignore_file);
    let Some(file) = served.iter().find(|file| is_private(file) && !published.contains(&file.path)) else {
        return Ok(());
    };
    Err(EntityError::bad_request(format!(
        "Visitors could download `{}`, which looks like a credential, a dump or a server's source. Keep it out of the \
         static directory, or write `!{}` in {IGNORE_FILE} to publish it.",
        join(dir.unwrap_or("."), &file.path).escape_debug(),
        file_name(&file.path).escape_debug()
    )))
}

/// Checks an update without code. [`check_files`] has seen only the directory that `stored` serves.
pub(super) fn check_same_directory(action: &Action, stored: &Action) -> Result<(), EntityError> {
    let directory = |action| Some(App::of(action).ok()??.files?.dir);
    match directory(action) {
        Some(dir) if directory(stored).as_ref() != Some(&dir) => Err(EntityError::bad_request(format!(
            "To publish the directory `{}`, send the app's files with the update.",
            dir.escape_debug()
        ))),
        _ => Ok(()),
    }
}

/// Refuses a `project` with an essential rule that would not apply to the files `served` from `dir`.
fn check_rules(
    project: &Project<'_>,
    dir: Option<&str>,
    served: &[ListedFile<'_>],
    is_built: bool,
) -> Result<(), String> {
    project.check_foreign(dir)?;
    let Some(dir) = dir.filter(|_| !served.is_empty()) else { return Ok(()) };
    let files: BTreeMap<&str, &ListedFile<'_>> = served.iter().map(|file| (file.path.as_str(), file)).collect();
    let read = |name: &str| files.get(name)?.head(READ_LIMIT);
    project.check_sources(dir, is_built, read)?;
    match SiteRules::load(read, |path| files.contains_key(path)).refusal {
        Some(refusal) if dir == "." => Err(refusal),
        Some(refusal) => Err(format!("{dir}/{refusal}")),
        None => Ok(()),
    }
}

/// Nodes serve no dotfiles.
fn is_private(file: &ListedFile<'_>) -> bool {
    let (name, head) = (file.path.as_str(), |limit| file.head(limit));
    !secret_files::is_hidden(name) && secret_files::is_private(name, &head)
}
