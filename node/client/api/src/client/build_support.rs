//! Asks a host how it builds.

use whisp_public_api::bodies::builds::BuildSupport;

use super::{Client, Method};
use crate::{DEFAULT_NAMESPACE, Error, Route, oldest_host};

impl Client {
    /// # Errors
    /// If the host does not answer, or is a Whisp that is too old.
    pub fn build_support(&self) -> Result<BuildSupport, Error> {
        let reply = self.send(Method::GET, &Route::new(["namespaces", DEFAULT_NAMESPACE, "builds"]), None)?;
        if matches!(reply.status, 400 | 404 | 405) {
            let reason = "The host cannot build code. Upload code that is already built.";
            return Ok(BuildSupport { obstacle: Some(reason.to_owned()), ..BuildSupport::default() });
        }
        let support: BuildSupport = reply.success()?.json()?;
        // Every supported host reports these, even if it cannot build.
        if support.forks && support.versioned_schedules { Ok(support) } else { Err(oldest_host::refusal()) }
    }

    /// For a `feature` that another host would accept and ignore: the key of a delayed call, or a rate.
    ///
    /// # Errors
    /// If the host lacks it, or does not answer.
    pub fn require_flow_control(&self, feature: &str) -> Result<(), Error> {
        if self.build_support()?.flow_control {
            return Ok(());
        }
        Err(Error::Failed(format!("{feature} needs a host with Whisp 0.8.0 or later, at feature level 8 or higher")))
    }
}
