//! `[http]`: the API's listener.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use serde::Deserialize;
use whisp_gateway::hosts::{DEFAULT_APPS_DOMAIN, parse_apps_domain};

use super::{ConfigError, HumanDuration, IpNetwork, machine::cores, resources::MAX_THREADS};

const MAX_SHUTDOWN_DELAY: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http {
    /// Where the API listens. Port 0: a free one, for tests. Default `127.0.0.1:3233`, the port of OpenWhisk's
    /// standalone.
    pub api_addr: SocketAddr,
    /// Threads that serve requests. Default: the number of cores.
    pub workers: usize,
    /// Connections that each worker keeps open; more wait to be accepted. Default 10,000.
    pub connections_per_worker: usize,
    /// How long an idle connection stays open. Default 70 s.
    pub keep_alive: Duration,
    /// How long a client may take to send the head of a request, before it is answered with 408. Default 10 s.
    pub head_timeout: Duration,
    /// Timeout for receiving a request body, and for a client that stops reading its response. Default 60 s.
    pub body_timeout: Duration,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub api_addr: Option<super::Address>,
    workers: Option<usize>,
    connections_per_worker: Option<usize>,
    keep_alive: Option<HumanDuration>,
    head_timeout: Option<HumanDuration>,
    body_timeout: Option<HumanDuration>,
    trusted_proxies: Vec<String>,
    trusted_headers: Vec<String>,
    unsafe_public_plain_http: bool,
    shutdown_delay: Option<HumanDuration>,
    public_url: Option<String>,
    apps_domain: Option<String>,
}

/// Settings for running behind a load balancer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proxy {
    /// The peers whose `X-Forwarded-For` header is believed. Default: none.
    pub trusted_proxies: Vec<IpNetwork>,
    /// The further `X-Forwarded-*` headers that apps get from those peers, in lower case.
    pub(crate) trusted_headers: Vec<String>,
    /// Take credentials in plain HTTP from public peers too, although they are not trusted proxies.
    pub(crate) unsafe_public_plain_http: bool,
    /// How long a stopping node keeps serving after `/ready` turns 503. Default `None`: until the load balancers that
    /// poll `/ready` have noticed, which takes no time if there are none.
    pub shutdown_delay: Option<Duration>,
}

impl Raw {
    pub fn proxy(&self) -> Result<Proxy, ConfigError> {
        let trusted_proxies = self.trusted_proxies.iter().map(|network| network.parse()).collect::<Result<_, String>>();
        let trusted_proxies = trusted_proxies.map_err(|reason| ConfigError::invalid("http.trusted_proxies", reason))?;
        let shutdown_delay = self.shutdown_delay.map(Duration::from);
        if shutdown_delay.is_some_and(|delay| delay > MAX_SHUTDOWN_DELAY) {
            return Err(ConfigError::invalid("http.shutdown_delay", "must be at most 1h"));
        }
        Ok(Proxy {
            trusted_proxies,
            trusted_headers: self.trusted_headers()?,
            unsafe_public_plain_http: self.unsafe_public_plain_http,
            shutdown_delay,
        })
    }

    fn trusted_headers(&self) -> Result<Vec<String>, ConfigError> {
        let invalid = |reason: String| ConfigError::invalid("http.trusted_headers", reason);
        if !self.trusted_headers.is_empty() && self.trusted_proxies.is_empty() {
            return Err(invalid("requires http.trusted_proxies".to_owned()));
        }
        let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let checked = self.trusted_headers.iter().map(|given| {
            let name = given.to_ascii_lowercase();
            match name.strip_prefix("x-forwarded-") {
                Some("for" | "proto") => Err(invalid(format!("{given:?} is always trusted, so leave it out"))),
                Some(rest) if !rest.is_empty() && is_name(rest) => Ok(name),
                _ => Err(invalid(format!("{given:?} is not a header name that begins with X-Forwarded-"))),
            }
        });
        checked.collect()
    }

    pub fn public_url(&self) -> Result<Option<String>, ConfigError> {
        let Some(text) = &self.public_url else { return Ok(None) };
        let url = url::Url::parse(text.trim()).ok().filter(|url| {
            let has_credentials = !url.username().is_empty() || url.password().is_some();
            matches!(url.scheme(), "http" | "https") && !has_credentials && url.query().or(url.fragment()).is_none()
        });
        let invalid = || ConfigError::invalid("http.public_url", "must be a URL such as https://functions.example.com");
        Ok(Some(url.ok_or_else(invalid)?.as_str().trim_end_matches('/').to_owned()))
    }

    pub fn apps_domain(&self) -> Result<String, ConfigError> {
        let reason =
            "must be a domain name of up to 189 characters, such as apps.example.com, without a scheme, port or `*.`";
        parse_apps_domain(self.apps_domain.as_deref().unwrap_or(DEFAULT_APPS_DOMAIN).trim())
            .ok_or_else(|| ConfigError::invalid("http.apps_domain", reason))
    }

    pub fn checked(self) -> Result<Http, ConfigError> {
        let http = Http {
            api_addr: self.api_addr.map_or(Ok((Ipv4Addr::LOCALHOST, 3233).into()), |it| it.listen("http.api_addr"))?,
            workers: self.workers.unwrap_or_else(|| cores().min(MAX_THREADS)),
            connections_per_worker: self.connections_per_worker.unwrap_or(10_000),
            keep_alive: self.keep_alive.map_or(Duration::from_secs(70), Duration::from),
            head_timeout: self.head_timeout.map_or(Duration::from_secs(10), Duration::from),
            body_timeout: self.body_timeout.map_or(Duration::from_secs(60), Duration::from),
        };
        if !(1..=MAX_THREADS).contains(&http.workers) {
            return Err(ConfigError::invalid("http.workers", format!("must be 1 to {MAX_THREADS}")));
        }
        if http.connections_per_worker == 0 {
            return Err(ConfigError::invalid("http.connections_per_worker", "must be at least 1"));
        }
        for (key, time) in [("http.head_timeout", http.head_timeout), ("http.body_timeout", http.body_timeout)] {
            if time.is_zero() {
                return Err(ConfigError::invalid(key, "must be positive"));
            }
        }
        Ok(http)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(text: &str) -> Result<Proxy, String> {
        toml::from_str::<Raw>(text).unwrap().proxy().map_err(|error| error.to_string())
    }

    #[test]
    fn the_public_url_is_normalized() {
        let url = |text: &str| Raw { public_url: Some(text.to_owned()), ..Raw::default() }.public_url().ok().flatten();
        assert_eq!(url("HTTPS://Fn.Example.com:443/").as_deref(), Some("https://fn.example.com"));
        assert_eq!(url("http://10.0.0.1:3233/whisp/").as_deref(), Some("http://10.0.0.1:3233/whisp"));
        for wrong in ["", "example.com", "example.com:443", "ftp://example.com", "http://a:b@c", "http://a/?b"] {
            assert_eq!(url(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn trusted_headers_are_forwarding_headers_of_a_trusted_proxy() {
        let with = |name: &str| proxy(&format!("trusted_proxies = ['::1']\ntrusted_headers = ['{name}']"));
        assert_eq!(with("X-Forwarded-User").unwrap().trusted_headers, ["x-forwarded-user"]);
        for wrong in ["X-Whisp-User", "X-Forwarded-*", "X-Forwarded-", "X-Forwarded-For", "Content-Length"] {
            assert!(with(wrong).unwrap_err().starts_with("http.trusted_headers: "), "{wrong}");
        }
        assert!(proxy("trusted_headers = ['X-Forwarded-User']").unwrap_err().contains("requires"));
    }

    #[test]
    fn proxy_settings_are_checked() {
        assert_eq!(proxy(""), Ok(Proxy::default()));
        let trusted_proxies = vec!["10.0.0.0/8".parse().unwrap(), "::1".parse().unwrap()];
        assert_eq!(
            proxy("trusted_proxies = ['10.0.0.0/8', '::1']\nshutdown_delay = '0s'"),
            Ok(Proxy { trusted_proxies, shutdown_delay: Some(Duration::ZERO), ..Proxy::default() })
        );
        assert!(proxy("trusted_proxies = ['lb']").unwrap_err().starts_with("http.trusted_proxies: \"lb\" is not"));
        assert_eq!(proxy("shutdown_delay = '61m'").unwrap_err(), "http.shutdown_delay: must be at most 1h");
    }
}
