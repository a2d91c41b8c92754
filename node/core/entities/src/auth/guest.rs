//! The user of `--dev`.

use super::{Credentials, NewUser, UserError, Users};

/// OpenWhisk's well-known key of the subject `guest`: everybody has it.
pub const GUEST_KEY: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";

/// Creates the subject `guest` with [`GUEST_KEY`], or gives it that key again.
///
/// # Errors
/// [`UserError`] if the write fails.
pub async fn create_guest(users: &Users) -> Result<(), UserError> {
    let credentials = Credentials::parse(GUEST_KEY).expect("GUEST_KEY is well-formed");
    let exists = async || match users.get("guest", None).await {
        Ok(found) => Ok(found.credentials == credentials),
        Err(UserError::NoSubject(_) | UserError::NamespaceNotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    };
    if exists().await? {
        return Ok(());
    }
    let credentials = Some(credentials.clone());
    match users.create(&NewUser { subject: "guest".to_owned(), namespace: None, credentials, revoke: true }).await {
        // Other nodes that start at the same time write the same key.
        Err(UserError::Contended) if exists().await? => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Takes [`GUEST_KEY`] away, should an earlier `--dev` have left it behind.
///
/// # Errors
/// [`UserError`] if the write fails.
pub async fn remove_guest(users: &Users) -> Result<(), UserError> {
    let credentials = Credentials::parse(GUEST_KEY).expect("GUEST_KEY is well-formed");
    // Read locally, so that a node can start without a leader.
    if !users.has_key(&credentials.uuid)? {
        return Ok(());
    }
    let remove = async {
        let found = users.whois(&credentials).await?;
        tracing::warn!("removing the guest key left by an earlier start with --dev");
        users.delete(&found.subject, Some(found.namespace.as_str())).await
    };
    match remove.await {
        // Another node that starts at the same time may have removed it first.
        Err(UserError::NotRecognized | UserError::NoSubject(_) | UserError::NothingToDelete { .. }) => Ok(()),
        outcome => outcome,
    }
}
