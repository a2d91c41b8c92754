//! The names that a node's configuration gives to apps and to the cluster itself.

use crate::domains::is_label;

/// Browsers and curl resolve every name under it to loopback.
pub const DEFAULT_APPS_DOMAIN: &str = "localhost";
/// Leaves room for a label of 63 characters in a host name of 253.
const MAX_APPS_DOMAIN: usize = 189;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostNames {
    /// A result of [`parse_apps_domain`].
    pub apps_domain: String,
    /// The names at which clients reach the cluster itself, in lower case. No namespace can have one.
    pub own: Vec<String>,
    /// The port of the plain listener.
    pub http_port: u16,
    /// The port of the TLS listener, if it suits clients on other hosts better than the plain one.
    pub https_port: Option<u16>,
}

impl Default for HostNames {
    fn default() -> Self {
        Self { apps_domain: DEFAULT_APPS_DOMAIN.to_owned(), own: Vec::new(), http_port: 80, https_port: None }
    }
}

impl HostNames {
    /// Whether labels resolve only on the client's own machine.
    pub fn is_local(&self) -> bool {
        self.apps_domain == DEFAULT_APPS_DOMAIN
    }

    pub fn is_own(&self, host: &str) -> bool {
        self.own.iter().any(|own| own == host)
    }

    /// The label of a host name directly under the apps domain.
    pub fn label_of<'a>(&self, host: &'a str) -> Option<&'a str> {
        host.split_once('.').filter(|(_, parent)| *parent == self.apps_domain).map(|(label, _)| label)
    }

    /// The host name of a label or a domain.
    pub fn full_name(&self, host: &str) -> String {
        if host.contains('.') { host.to_owned() } else { format!("{host}.{}", self.apps_domain) }
    }
}

/// `text` in lower case and without a final dot. `None` unless labels can go in front of it.
pub fn parse_apps_domain(text: &str) -> Option<String> {
    let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_address = domain.rsplit('.').next()?.bytes().all(|byte| byte.is_ascii_digit());
    (domain.len() <= MAX_APPS_DOMAIN && !is_address && domain.split('.').all(is_label)).then_some(domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apps_domain_is_a_host_name_with_room_for_a_label() {
        assert_eq!(parse_apps_domain("Apps.Example.com.").unwrap(), "apps.example.com");
        assert_eq!(parse_apps_domain("internal").unwrap(), "internal");
        let long = vec!["a".repeat(63); 3].join(".");
        for wrong in ["", ".", ".a.com", "*.a.com", "a.com:80", "https://a.com", "10.0.0.1", "::1", "ä.com", &long] {
            assert_eq!(parse_apps_domain(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_names_directly_under_the_apps_domain_have_a_label() {
        let names = HostNames { apps_domain: "apps.test".to_owned(), ..HostNames::default() };
        assert_eq!(names.label_of("shop.apps.test"), Some("shop"));
        for other in ["apps.test", "a.shop.apps.test", "shop.myapps.test", "shop.apps.test.com", "shop"] {
            assert_eq!(names.label_of(other), None, "{other}");
        }
    }
}
