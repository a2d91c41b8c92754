//! What a verified key may do.

use std::sync::Arc;

use protocol::identity::Identity;
pub use whisp_public_api::Role;

/// The holder of a verified key.
#[derive(Debug)]
pub struct Caller {
    pub identity: Arc<Identity>,
    pub access: Access,
}

#[derive(Debug)]
pub struct Access {
    pub role: Role,
    /// Whether the key must be kept from actions, because someone with a lower role may have written them or may read
    /// their output.
    pub is_withheld: bool,
    /// For a named key, its user's own identity. Rates are counted there, so that more keys do not raise them.
    pub account: Option<Arc<Identity>>,
}
