//! Waits for the certificates of apps' host names.

use std::{
    thread,
    time::{Duration, Instant},
};

use whisp_client::{Error, output};
use whisp_public_api::bodies::apps::{HostCertificate, HostClaim};

use super::hosts::Hosts;
use crate::host::Host;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits up to [`TIMEOUT`] for the pending certificates of `apps`, and returns a warning for each that is missing. The
/// apps are deployed, so nothing here is an error.
pub(crate) fn wait(host: &Host, apps: &[&str]) -> Vec<String> {
    if apps.is_empty() {
        return Vec::new();
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut is_announced = false;
    loop {
        let hosts = match Hosts::read(host) {
            Ok(hosts) => hosts,
            Err(error) => return vec![format!("cannot tell whether the certificates are ready: {error}")],
        };
        let claims: Vec<&HostClaim> = apps.iter().flat_map(|app| hosts.of(app)).collect();
        let pending = claims.iter().find(|claim| matches!(claim.certificate, Some(HostCertificate::Pending)));
        let Some(pending) = pending.filter(|_| Instant::now() < deadline) else {
            return claims.into_iter().filter_map(warning).collect();
        };
        if !is_announced {
            output::stderr_line(&output::clean(&format!(
                "Waiting up to a minute for the certificate of {}.",
                pending.url
            )));
            is_announced = true;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn warning(claim: &HostClaim) -> Option<String> {
    let cause = match claim.certificate.as_ref()? {
        HostCertificate::Ready => return None,
        HostCertificate::Pending => {
            "its order has not finished within a minute; `whisp app host list` shows the outcome"
        }
        HostCertificate::Delayed { cause } => cause,
    };
    Some(format!("{} has no trusted certificate yet: {cause}", claim.url))
}

/// What to tell a user who has asked for the redirect to HTTPS, if it cannot take effect.
pub(crate) fn redirect_warning(host: &Host, app: &str) -> Result<Option<String>, Error> {
    let has_none = !Hosts::read(host)?.has_certificate(app);
    Ok(has_none.then(|| {
        format!("app {app} redirects to HTTPS only once its host name has a certificate from ACME or from a file")
    }))
}
