//! What happens when a namespace loses its last user.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    command::{Condition, MetaKey, MetaTxn},
    document::Document,
    identity::{Subject, UserDeletion},
    large_file::UnusedUploads,
};
use raft_store::StoreError;
use whisp_base::clock;
use whisp_gateway::GatewayError;

use super::{UserError, Users, users::read};

impl Users {
    /// A condition that holds while a subject other than `except` keeps `namespace`; `None` if there is no such
    /// subject. Blocked subjects count.
    pub async fn has_user(&self, namespace: &EntityName, except: Option<&str>) -> Result<Option<Condition>, UserError> {
        let (namespace, except) = (namespace.clone(), except.map(str::to_owned));
        self.blocking(move |reader| {
            let mut found = Ok(None);
            reader.visit_subjects(&mut |name, stored| {
                found = read::<Subject>("subject", &stored.value).map(|subject| {
                    let mut others = subject.namespaces.into_iter().filter(|_| Some(&name) != except.as_ref());
                    let key = others.find(|key| key.namespace == namespace);
                    key.map(|key| Condition::Exists(MetaKey::AuthKey(key.uuid)))
                });
                if matches!(found, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            found
        })
        .await
    }

    /// Extends `txn`, which deletes the last user of `namespace`. Its APIs and domains are deleted and its labels
    /// retired: they would go public again as soon as anyone got the name. Its feeds and their work end likewise.
    pub(super) async fn release_namespace(&self, namespace: &EntityName, txn: &mut MetaTxn) -> Result<(), UserError> {
        txn.ops.push(UserDeletion { deleted_ms: clock::unix_ms() }.put(&UserDeletion::last_user_key(namespace)));
        txn.ops.push(UnusedUploads::delete(&UnusedUploads::key(namespace)));
        let release = whisp_gateway::release_namespace(&self.groups, namespace).await.map_err(|error| match error {
            GatewayError::Propose(error) => UserError::Propose(error),
            GatewayError::Contended => UserError::Contended,
            error => {
                StoreError::Unreadable { what: format!("the APIs of {namespace}"), cause: error.to_string() }.into()
            }
        })?;
        txn.conditions.extend(release.conditions);
        txn.ops.extend(release.ops);
        Ok(())
    }
}
