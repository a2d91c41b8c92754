//! Keeps a new user from getting what belongs to others, unless the operator asks for that.

use std::time::Duration;

use protocol::EntityName;
use whisp_admin_api::{Inheritance, Leftovers};
use whisp_entities::auth::{NewUser, UserError};

use super::{SYSTEM_NAMESPACE, markers, parse_namespace, survey};
use crate::admin::{AdminState, error::AdminError};

/// How long a name without a known earlier user waits for its shard.
const SHARD_WAIT: Duration = Duration::from_secs(2);

/// Checks that `new`, which is not created yet, may have its namespace. Returns the warnings for the operator.
pub(in crate::admin) async fn admit(
    admin: &AdminState,
    new: &NewUser,
    Inheritance { inherit }: Inheritance,
) -> Result<Vec<String>, AdminError> {
    let namespace = match parse_namespace(new.namespace.as_deref().unwrap_or(&new.subject)) {
        Ok(namespace) if namespace.as_str() != SYSTEM_NAMESPACE => namespace,
        // The creation reports an illegal name.
        _ => return Ok(Vec::new()),
    };
    if admin.users.has_user(&namespace, None).await?.is_some() {
        if new.namespace.is_none() && !inherit {
            check_is_member(admin, &namespace).await?;
        }
        return Ok(Vec::new());
    }
    let survey = survey::of_meta(admin, &namespace).await?;
    let had_user = survey.had_user;
    let leftovers = Box::pin(inheritance(admin, survey)).await;
    if inherit {
        tracing::warn!(%namespace, subject = new.subject, "a new user inherits a namespace");
        // The list is only a courtesy, so a shard without a leader must not keep a successor out.
        let list = leftovers.ok().and_then(|leftovers| leftovers.inheritance_text());
        return Ok(Vec::from_iter(list.map(|list| format!("the namespace {namespace} inherits {list}"))));
    }
    let keep = format!("repeat `whisp user create {}` with --inherit", new.subject.trim());
    if let Some(list) = leftovers?.inheritance_text() {
        return Err(AdminError::refused(format!(
            "the namespace {namespace} still has what a deleted user has left: {list}. Remove that with `whisp user \
             purge {namespace}`, or {keep} to give it to the new user"
        )));
    }
    if had_user {
        if let Some(setting) = configured_grant(admin, &namespace) {
            return Err(AdminError::refused(format!(
                "the namespace {namespace} has belonged to a deleted user, and the setting {setting} still names it. \
                 Remove it there, or {keep} if the setting is meant for the new user"
            )));
        }
        // A namespace without leftovers needs no purge, but other namespaces may still refer to its name.
        markers::write(admin, &namespace).await?;
    }
    Ok(Vec::new())
}

/// Refuses a subject that would join `namespace` only because it has the same name.
async fn check_is_member(admin: &AdminState, namespace: &EntityName) -> Result<(), AdminError> {
    match admin.users.get(namespace.as_str(), None).await {
        Err(UserError::NoSubject(_) | UserError::NamespaceNotFound { .. }) => Err(AdminError::refused(format!(
            "the namespace {namespace} belongs to other users. Choose another name, or add `--namespace {namespace}` to \
             share it with them"
        ))),
        // The creation decides on a subject that has the namespace already.
        _ => Ok(()),
    }
}

/// Completes `survey`, which has what is in `meta`, to what the namespace's next user would get.
async fn inheritance(admin: &AdminState, mut survey: survey::Survey) -> Result<Leftovers, AdminError> {
    if !survey.had_user {
        // A user who was deleted before feature level 3 left no note. A new name must not depend on its shard.
        if let Ok(Err(error)) = tokio::time::timeout(SHARD_WAIT, Box::pin(survey.add_shard(admin))).await {
            tracing::debug!(%error, "failed to read the shard of a new namespace");
        }
    } else if survey.is_purged {
        // The marker voids what nodes hold, but an interrupted purge may have left something in the shard.
        Box::pin(survey.add_shard(admin)).await?;
    } else {
        Box::pin(survey.add_activity(admin)).await?;
    }
    Ok(survey.into_inheritance())
}

/// A setting of this node that gives something to whoever has the name `namespace`, or lets people into it.
fn configured_grant(admin: &AdminState, namespace: &EntityName) -> Option<&'static str> {
    let config = admin.diagnosis.settings.current();
    let mut rules = config.sso.providers.iter().flat_map(|provider| &provider.rules);
    if rules.any(|rule| rule.namespace == *namespace) {
        return Some("sso.providers");
    }
    let mut readers = config.process.host_folders.folders.values().flat_map(|folder| &folder.namespaces);
    readers.any(|reader| reader == namespace.as_str()).then_some("host_folders")
}
