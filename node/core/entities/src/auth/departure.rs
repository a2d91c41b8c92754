//! What ends when a user is blocked or loses a namespace, and the warnings that tell the operator.

use protocol::{EntityName, command::MetaTxn, document::Document, identity::UserDeletion};
use whisp_base::{clock, task::boxed};
use whisp_feeds::{Departure, StoppedFeeds};

use super::{UserError, Users, role_keys::stored::RoleKey};

/// Further names in a warning are only counted.
const MAX_NAMED: usize = 20;

impl Users {
    /// Extends `txn`, which takes `namespace` from `subject`, with what goes with the user.
    pub(super) async fn leave(
        &self,
        subject: &str,
        namespace: &EntityName,
        txn: &mut MetaTxn,
    ) -> Result<(), UserError> {
        let other_user = self.has_user(namespace, Some(subject)).await?;
        let is_last = other_user.is_none();
        // Otherwise two concurrent deletions could each rely on the other's user.
        txn.conditions.extend(other_user);
        if is_last {
            self.release_namespace(namespace, txn).await?;
        }
        let is_own = |key: &RoleKey| key.subject == subject && key.person.is_none();
        self.revoke_named_keys(namespace, |key| is_last || is_own(key), txn).await?;
        txn.ops.push(UserDeletion { deleted_ms: clock::unix_ms() }.put(&UserDeletion::key(namespace, subject)));
        Ok(())
    }

    /// Names the feeds and keys that will stop with the `departure` of `subject` from `namespace`, or from all of its
    /// namespaces. What cannot be read is a warning too, because blocking a user must always be possible.
    ///
    /// # Errors
    /// If the subject does not exist, or there is no quorum.
    #[boxed]
    pub async fn departure_warnings(
        &self,
        subject: &str,
        namespace: Option<&str>,
        departure: Departure,
    ) -> Result<Vec<String>, UserError> {
        let (user, _) = self.existing(subject.trim()).await?;
        let mut warnings = Vec::new();
        for key in &user.namespaces {
            if namespace.is_some_and(|only| key.namespace.as_str() != only) {
                continue;
            }
            match self.warnings_in(&key.namespace, &user.subject, departure).await {
                Ok(found) => warnings.extend(found),
                Err(error) => {
                    warnings.push(format!("failed to check the feeds and keys of {}: {error}", key.namespace))
                }
            }
        }
        Ok(warnings)
    }

    async fn warnings_in(
        &self,
        namespace: &EntityName,
        subject: &str,
        departure: Departure,
    ) -> Result<Vec<String>, UserError> {
        let survey = {
            let (groups, namespace, subject) = (self.groups.clone(), namespace.clone(), subject.to_owned());
            move |_| Ok(StoppedFeeds::by(departure, &subject, &namespace, &groups)?)
        };
        let StoppedFeeds { deleted, suspended } = self.blocking(survey).await?;
        let keys = self.named_keys(namespace).await?.all.into_iter();
        let keys = keys.filter(|(.., key)| key.subject == subject && key.person.is_none()).map(|(path, ..)| path);

        let warnings = [
            warning("these feeds are deleted, because their namespace has no user left", deleted),
            warning("these feeds are suspended, because their namespace has no unblocked user", suspended),
            warning(&format!("these keys stop working, because they belong to {subject}"), keys.collect()),
        ];
        Ok(warnings.into_iter().flatten().collect())
    }
}

fn warning(text: &str, mut names: Vec<String>) -> Option<String> {
    if names.len() > MAX_NAMED {
        let more = names.split_off(MAX_NAMED).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
}
