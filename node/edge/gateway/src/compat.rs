//! Released methods that the node itself does not use.

use whisp_base::task::boxed;

use crate::{Creation, Exported, Gateway, GatewayError, Removal, Turn};

impl Gateway {
    /// Creates, extends or replaces an API of the caller's namespace, and returns it.
    ///
    /// # Errors
    /// [`GatewayError`]; the API stays as it was, unless the outcome of a proposal is unknown.
    #[boxed]
    pub async fn create(&self, turn: Turn, creation: Creation) -> Result<Exported, GatewayError> {
        self.create_api(turn, creation).await.map(|(api, _warnings)| api)
    }

    /// Deletes an API, a path or an operation of the caller's namespace. An API ends with its last operation, unless it has
    /// keys, shares or policies.
    ///
    /// # Errors
    /// As [`Self::create`].
    #[boxed]
    pub async fn delete(&self, turn: Turn, removal: Removal) -> Result<(), GatewayError> {
        self.delete_api(turn, removal).await.map(drop)
    }
}
