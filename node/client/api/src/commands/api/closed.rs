//! The actions whose own URLs an API's key or token policy closes.

use serde::Deserialize;
use whisp_public_api::bodies::apis::ClosedAction;

use crate::{Client, DEFAULT_NAMESPACE, Error, Route};

/// The closed actions of the key's namespace. Empty for a host that closes nothing, such as OpenWhisk.
///
/// # Errors
/// If the host fails to answer.
pub fn closed_actions(client: &Client) -> Result<Vec<ClosedAction>, Error> {
    #[derive(Deserialize)]
    struct Listing {
        #[serde(default)]
        closed: Vec<ClosedAction>,
    }
    match client.get_as::<Listing>(&Route::new(["namespaces", DEFAULT_NAMESPACE, "apis"])) {
        Ok(listing) => Ok(listing.closed),
        Err(error) if error.lacks_route() => Ok(Vec::new()),
        Err(error) => Err(error.context("cannot list the APIs")),
    }
}
