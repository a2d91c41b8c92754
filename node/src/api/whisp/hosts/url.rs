//! The URL of an app's host name.

use actix_web::HttpRequest;
use protocol::FullyQualifiedName;
use url::Url;
use whisp_gateway::{Gateway, hosts::HostNames};

use crate::api::{Dashboard, ingress::gateway::authority, transport::tls};

/// How a client reaches a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Endpoint {
    is_secure: bool,
    /// `None`: the scheme's default.
    port: Option<u16>,
}

/// The URL of the label or domain `host` for the sender of `request`, without a trailing slash.
pub fn of(request: &HttpRequest, gateway: &Gateway, host: &str) -> String {
    // The dashboard's listener does not serve apps.
    let used = authority(request).filter(|_| Dashboard::of(request).is_none()).map(|authority| Endpoint {
        is_secure: tls::is_secure(request),
        port: authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok()),
    });
    let config = gateway.config();
    format(gateway.host_names(), host, config.is_public_url_configured.then_some(&config.public_url), used)
}

/// The URLs with which `app` is probed: its domains, its labels, and then the other domains of its namespace, because
/// a deployment binds a domain only after it has succeeded. An app without a host name is reached through the gateway.
pub fn probe_origins(gateway: &Gateway, app: &FullyQualifiedName) -> Vec<Url> {
    let (namespace, config) = (&app.path.namespace, gateway.config());
    let bound = gateway.hosts(namespace).into_iter().filter(|(_, action)| **action == *app);
    let mut own: Vec<String> = bound.map(|(host, _)| host).collect();
    own.sort_by_key(|host| !host.contains('.'));
    let mut others = gateway.domains(namespace);
    others.retain(|domain| !own.contains(domain));
    others.sort_by_key(|domain| gateway.app_at(domain).is_some());

    let public_url = config.is_public_url_configured.then_some(config.public_url.as_str());
    let urls = own.iter().chain(&others).map(|host| format(gateway.host_names(), host, public_url, None));
    let gateway_url = own.is_empty().then(|| config.public_url.clone());
    urls.chain(gateway_url).filter_map(|url| Url::parse(&url).ok()).collect()
}

/// Whether the label or domain `host` resolves only on the client's own machine.
pub fn is_local(names: &HostNames, host: &str) -> bool {
    names.is_local() && !host.contains('.')
}

fn format(names: &HostNames, host: &str, public_url: Option<&str>, used: Option<Endpoint>) -> String {
    let public = public_url.and_then(|url| Url::parse(url).ok());
    let public = public.map(|url| Endpoint { is_secure: url.scheme() == "https", port: url.port() });
    let tls = names.https_port.map(|port| Endpoint { is_secure: true, port: Some(port) });
    let chosen = match is_local(names, host) {
        // A load balancer is not on the client's machine, but a forwarded port is.
        true => used,
        false => public.or(used.filter(|used| used.is_secure)).or(tls).or(used),
    };
    let name = names.full_name(host);
    match chosen.unwrap_or(Endpoint { is_secure: false, port: Some(names.http_port) }) {
        Endpoint { is_secure: true, port: None | Some(443) } => format!("https://{name}"),
        Endpoint { is_secure: true, port: Some(port) } => format!("https://{name}:{port}"),
        Endpoint { is_secure: false, port: None | Some(80) } => format!("http://{name}"),
        Endpoint { is_secure: false, port: Some(port) } => format!("http://{name}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_and_port_are_those_that_reach_the_app() {
        let [http, https] = [false, true].map(|is_secure| move |port| Some(Endpoint { is_secure, port }));
        for (domain, host, https_port, public_url, used, expected) in [
            ("localhost", "a", None, None, http(Some(8080)), "http://a.localhost:8080"),
            ("localhost", "a", Some(443), Some("https://fn.test"), http(Some(81)), "http://a.localhost:81"),
            ("localhost", "a", None, None, https(Some(8443)), "https://a.localhost:8443"),
            ("localhost", "a", Some(443), None, None, "http://a.localhost:3233"),
            ("localhost", "a.test", None, Some("https://fn.test/whisp"), http(Some(81)), "https://a.test"),
            ("apps.test", "a", Some(443), Some("http://fn.test:8080"), https(None), "http://a.apps.test:8080"),
            ("apps.test", "a", Some(443), None, http(Some(3233)), "https://a.apps.test"),
            ("apps.test", "a", Some(443), None, https(Some(9443)), "https://a.apps.test:9443"),
            ("apps.test", "a", Some(8443), None, None, "https://a.apps.test:8443"),
            ("apps.test", "a", None, None, http(None), "http://a.apps.test"),
        ] {
            let names = HostNames { apps_domain: domain.to_owned(), own: Vec::new(), http_port: 3233, https_port };
            assert_eq!(format(&names, host, public_url, used), expected);
        }
    }
}
