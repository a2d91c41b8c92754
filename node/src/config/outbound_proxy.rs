//! The proxy for outbound HTTP: `egress.proxy` and its lists, or else the usual variables.

use std::{collections::BTreeMap, fmt, sync::Arc};

use whisp_sandbox::{HostPattern, OutboundProxy};

use super::{ConfigError, NodeConfig, egress::Raw};

/// In order of precedence.
const PROXY_VARIABLES: [&str; 2] = ["HTTPS_PROXY", "https_proxy"];
const NO_PROXY_VARIABLES: [&str; 2] = ["NO_PROXY", "no_proxy"];
const MAX_PATTERNS: usize = 1024;

/// The proxy variables of the node's environment. `Debug` omits their values.
#[derive(Default)]
pub(crate) struct ProxyVariables(pub BTreeMap<String, String>);

impl ProxyVariables {
    pub fn names() -> impl Iterator<Item = &'static str> {
        PROXY_VARIABLES.into_iter().chain(NO_PROXY_VARIABLES)
    }

    pub fn of_process() -> Self {
        Self(Self::names().filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect())
    }

    fn first(&self, names: [&str; 2]) -> Option<&str> {
        names.into_iter().filter_map(|name| self.0.get(name)).map(|value| value.trim()).find(|value| !value.is_empty())
    }
}

impl fmt::Debug for ProxyVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// Sets the proxy of `config`. An unusable variable is only a warning, because it may be meant for other programs.
pub(super) fn complete(config: &mut NodeConfig, raw: &Raw) -> Result<(), ConfigError> {
    let trusted = patterns("egress.proxy_hosts", &raw.proxy_hosts)?;
    if trusted.iter().any(HostPattern::is_network) {
        return Err(ConfigError::invalid("egress.proxy_hosts", "must list names, because addresses need no entry"));
    }
    let direct = raw.no_proxy.as_deref().map(|list| patterns("egress.no_proxy", list)).transpose()?;
    let warnings = &mut config.egress.proxy_warnings;
    let proxy = match raw.proxy.as_deref() {
        None => proxy_of(&raw.variables, warnings),
        Some("") => None,
        Some(url) => Some(url.parse::<OutboundProxy>().map_err(|reason| ConfigError::invalid("egress.proxy", reason))?),
    };
    let Some(mut proxy) = proxy else { return Ok(()) };
    proxy.direct = direct.unwrap_or_else(|| exemptions_of(&raw.variables, warnings));
    // A proxy on this machine could reach the sandboxes.
    let sandboxes = [config.process.network.subnet, config.egress.network].into_iter().flatten();
    proxy.direct.extend(sandboxes.filter_map(|network| network.to_string().parse::<HostPattern>().ok()));
    proxy.trusted = trusted;
    proxy.trusted.extend(mirrors(config).iter().filter_map(|url| HostPattern::of_url(url)));
    config.process.network.proxy = Some(Arc::new(proxy));
    Ok(())
}

/// The URLs of the package and image registries that the operator has configured.
pub(crate) fn mirrors(config: &NodeConfig) -> Vec<String> {
    let (process, docker) = (&config.process, &config.containers.docker);
    let packages =
        [&process.npm_registry_url, &process.pip_index_url, &process.maven_repository_url, &process.cargo_index_url];
    let mut urls: Vec<String> = packages.into_iter().flatten().cloned().collect();
    let go = process.go_proxy_url.iter().flat_map(|list| list.split([',', '|']));
    urls.extend(go.filter(|url| url.contains("://")).map(str::to_owned));
    let insecure = config.images.as_ref().map(|images| images.insecure_registries.as_slice()).unwrap_or_default();
    urls.extend(insecure.iter().map(|registry| format!("http://{registry}")));
    for prefix in [&docker.runtimes_registry, &docker.user_images_registry] {
        let registry = prefix.split('/').next().unwrap_or_default().to_owned();
        if !registry.is_empty() && !insecure.contains(&registry) {
            urls.push(format!("https://{registry}"));
        }
    }
    urls
}

fn patterns(key: &'static str, list: &[String]) -> Result<Vec<HostPattern>, ConfigError> {
    if list.len() > MAX_PATTERNS {
        return Err(ConfigError::invalid(key, format!("must have at most {MAX_PATTERNS} entries")));
    }
    list.iter().map(|text| text.parse::<HostPattern>().map_err(|reason| ConfigError::invalid(key, reason))).collect()
}

fn proxy_of(variables: &ProxyVariables, warnings: &mut Vec<String>) -> Option<OutboundProxy> {
    let parsed = variables.first(PROXY_VARIABLES)?.parse::<OutboundProxy>();
    parsed.inspect_err(|reason| warnings.push(format!("the node cannot use HTTPS_PROXY: it {reason}"))).ok()
}

fn exemptions_of(variables: &ProxyVariables, warnings: &mut Vec<String>) -> Vec<HostPattern> {
    let list = variables.first(NO_PROXY_VARIABLES).unwrap_or_default();
    let mut patterns = Vec::new();
    for entry in list.split([',', ' ']).filter(|entry| !entry.is_empty()) {
        match entry.parse::<HostPattern>() {
            Ok(pattern) => patterns.push(pattern),
            Err(reason) => warnings.push(format!("an entry of NO_PROXY is ignored: {reason}")),
        }
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::parse;

    fn load(text: &str, proxy: &str) -> (Option<Arc<OutboundProxy>>, Vec<String>) {
        let mut raw: crate::config::Raw = toml::from_str(text).unwrap();
        let variables = [("HTTPS_PROXY", ""), ("https_proxy", proxy), ("NO_PROXY", "a.test, <local>,")];
        raw.egress.variables.0.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let config = raw.checked().unwrap();
        (config.process.network.proxy, config.egress.proxy_warnings)
    }

    #[test]
    fn the_file_overrides_the_variables_whose_mistakes_are_warnings() {
        let (proxy, warnings) = load("", "variable.test:1");
        assert_eq!((proxy.unwrap().direct.len(), warnings.len()), (1, 1));
        let (proxy, warnings) = load("egress = { proxy = 'file.test:2', no_proxy = [] }", "variable.test:1");
        assert_eq!((proxy.unwrap().to_string().as_str(), warnings.len()), ("http://file.test:2", 0));
        assert_eq!(load("egress.proxy = ''", "variable.test:1"), (None, Vec::new()));
        let (proxy, warnings) = load("", "socks5://variable.test");
        assert_eq!((proxy, warnings.len()), (None, 1));
    }

    #[test]
    fn mirrors_are_trusted() {
        let text = "containers = { pip_index_url = 'https://u:p@a.test/x', docker.runtimes_registry = 'b.test:5/x' }";
        let expected = ["https://a.test", "https://b.test:5"].map(|url| HostPattern::of_url(url).unwrap());
        assert_eq!(load(text, "proxy.test").0.unwrap().trusted, expected);
    }

    #[test]
    fn mistakes_in_the_file_are_refused_without_the_password() {
        for (key, value) in [("proxy", "'ftp://a:secret@b'"), ("no_proxy", "['a b']"), ("proxy_hosts", "['10.0.0.1']")]
        {
            let error = parse(&format!("egress.{key} = {value}")).unwrap_err();
            assert!(error.starts_with(&format!("egress.{key}: ")) && !error.contains("secret"), "{error}");
        }
    }
}
