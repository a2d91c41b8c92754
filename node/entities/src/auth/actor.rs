//! The holder of a key, as the audit trail names it.

use protocol::identity::Identity;
use whisp_cluster::audit::Actor;

use super::Authenticator;

impl Authenticator {
    /// The actor of a `request` that the verified `caller` sent `from` an address.
    #[doc(hidden)]
    pub fn actor(&self, caller: &Identity, from: String, request: String) -> Actor {
        let key = self.directory().named_key(&caller.uuid).map(|key| key.name().to_owned());
        Actor { namespace: Some(caller.namespace.clone()), who: format!("user:{}", caller.subject), key, from, request }
    }
}
