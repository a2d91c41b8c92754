//! Starts the API gateway.

use prometheus_client::registry::Registry;
use url::Url;
use whisp_gateway::{Gateway, GatewayConfig, hosts::HostNames, policy::Policies};

use super::{
    Shared,
    tls::{Tls, machine_names},
};
use crate::config::NodeConfig;

pub(super) fn start(shared: &Shared<'_>, tls: Option<&Tls>, registry: &mut Registry) -> Gateway {
    let (settings, public_url) = (&shared.cluster.settings, shared.public_url.to_owned());
    let (parsed_url, http_port) = (Url::parse(&public_url).ok(), shared.api_addr.port());
    let tls_port = tls.map(|tls| tls.source.address.port());
    let names = settings.follow(move |config| host_names(config, parsed_url.as_ref(), http_port, tls_port));
    let is_public_url_configured = shared.config.public_url.is_some();
    let config = settings.follow(move |config| GatewayConfig {
        max_apis: config.gateway.max_apis,
        public_url: public_url.clone(),
        is_public_url_configured,
    });
    let policies =
        Policies::start(&shared.cluster.groups, shared.cluster.members.clone(), shared.egress.clone(), shared.work);
    Gateway::start_with(
        config,
        names,
        shared.cluster.groups.clone(),
        shared.cluster.key.clone(),
        policies,
        shared.work,
        registry,
    )
}

fn host_names(config: &NodeConfig, public_url: Option<&Url>, http_port: u16, tls_port: Option<u16>) -> HostNames {
    let certificates = config.tls.as_ref().map(|tls| &tls.certificates);
    let is_trusted = certificates.is_some_and(|it| !it.files.is_empty() || it.acme.is_some());
    let prefers_tls = is_trusted || public_url.is_some_and(|url| url.scheme() == "https");
    let mut names = HostNames {
        apps_domain: config.apps_domain.clone(),
        own: public_url.and_then(Url::host_str).map(str::to_owned).into_iter().collect(),
        http_port,
        https_port: tls_port.filter(|_| prefers_tls),
    };
    names.own.extend(config.sso.callback_url.iter().map(|url| url.host().to_owned()));
    if let Some(certificates) = certificates {
        names.own.extend(certificates.names.iter().cloned());
        names.own.extend(certificates.acme.iter().flat_map(|acme| acme.domains.iter().cloned()));
    }
    // An operator may grant a machine's name on purpose, but no user may take it as a label.
    let machine = machine_names(config).into_iter().filter_map(|name| whisp_tls::host_name(&name));
    let under_apps_domain: Vec<_> = machine.filter(|name| names.label_of(name).is_some()).collect();
    names.own.extend(under_apps_domain);
    names
}
