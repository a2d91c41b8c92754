//! Checks the outbound proxy, and whether the configured servers answer while it is in use.

use std::{collections::BTreeSet, time::Duration};

use reqwest::{StatusCode, redirect::Policy};
use url::Url;
use whisp_egress::{ProcessProxy, describe, http_client};

use super::report::Report;
use crate::config::{NodeConfig, outbound_proxy::mirrors};

const CHECK: &str = "proxy";
const TIMEOUT: Duration = Duration::from_secs(15);
const FIX: &str =
    "check egress.proxy and egress.no_proxy, or HTTPS_PROXY and NO_PROXY (docs/operate/company-networks.md)";

/// Needs the relay that starts with the back end.
pub(super) async fn check(config: &NodeConfig, report: &mut Report) {
    for warning in &config.egress.proxy_warnings {
        report.warning(CHECK, warning, FIX);
    }
    let Some(proxy) = &config.process.network.proxy else { return };
    if let Err(error) = proxy.check().await {
        return report.warning(CHECK, format!("{proxy}: {error}"), FIX);
    }
    report.ok(CHECK, format!("outbound HTTP uses {proxy}"));
    for origin in origins(config) {
        match probe(&origin).await {
            Ok(()) => report.ok(CHECK, format!("{origin} answers")),
            Err(problem) => report.warning(CHECK, problem, FIX),
        }
    }
}

/// Without credentials and paths, which may hold tokens.
fn origins(config: &NodeConfig) -> BTreeSet<String> {
    let mut urls = mirrors(config);
    urls.extend(config.process.toolchains.channel.clone());
    let acme = config.tls.as_ref().and_then(|tls| tls.certificates.acme.as_ref());
    urls.extend(acme.map(|acme| acme.directory.clone()));
    urls.iter().filter_map(|url| Url::parse(url).ok()).map(|url| url.origin().ascii_serialization()).collect()
}

async fn probe(origin: &str) -> Result<(), String> {
    // The request carries nothing, and a server may have a `ca_file` of its own.
    let builder = http_client().tls_danger_accept_invalid_certs(true).redirect(Policy::none()).timeout(TIMEOUT);
    let client = builder.build().map_err(|error| describe(&error))?;
    let response = client.head(origin).send().await;
    if let Some(failure) = ProcessProxy::take_failure() {
        return Err(failure);
    }
    let status = response.map_err(|error| describe(&error))?.status();
    let is_gateway_error = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
    if is_gateway_error || status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        return Err(format!("the request to {origin} was answered with {status}"));
    }
    Ok(())
}
