//! Asks a host how it builds.

use whisp_public_api::bodies::builds::BuildSupport;

use super::{Client, Method};
use crate::{DEFAULT_NAMESPACE, Error, Route};

impl Client {
    /// # Errors
    /// If the host does not answer.
    pub fn build_support(&self) -> Result<BuildSupport, Error> {
        let reply = self.send(Method::GET, &Route::new(["namespaces", DEFAULT_NAMESPACE, "builds"]), None)?;
        if matches!(reply.status, 400 | 404 | 405) {
            let reason = "The host cannot build code. Upgrade it, or upload code that is already built.";
            return Ok(BuildSupport { obstacle: Some(reason.to_owned()), ..BuildSupport::default() });
        }
        reply.success()?.json()
    }
}
