//! The holder of a key, as the audit trail names it.

use protocol::identity::Identity;
use whisp_cluster::audit::Actor;

use super::{Authenticator, Person};

impl Authenticator {
    /// The actor of a `request` that the verified `caller` sent `from` an address.
    pub fn actor(&self, caller: &Identity, from: String, request: String) -> Actor {
        let key = self.directory().named_key(&caller.uuid);
        let person = key.as_ref().and_then(|key| key.stored.person.as_ref());
        let who = person.map_or_else(|| format!("user:{}", caller.subject), Person::audit_name);
        Actor {
            namespace: Some(caller.namespace.clone()),
            who,
            key: key.map(|key| key.name().to_owned()),
            from,
            request,
        }
    }
}
