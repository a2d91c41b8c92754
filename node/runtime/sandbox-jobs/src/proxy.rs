//! Points package managers to the node's relay to the operator's proxy.

use crate::environment::Variables;

/// Gives a job the URL of its relay, which has no credentials.
pub const RELAY_VARIABLE: &str = "WHISP_PROXY_RELAY";

/// Yarn 2 and later read only their own.
const URL_VARIABLES: [&str; 6] =
    ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "YARN_HTTPS_PROXY", "YARN_HTTP_PROXY"];
/// The relay decides about all other hosts.
const LOOPBACK: &str = "localhost,127.0.0.1";

/// Adds this job's relay to `variables`, unless they name a proxy of the user's.
pub(crate) fn apply(variables: &mut Variables) {
    if let Ok(url) = std::env::var(RELAY_VARIABLE) {
        add_relay(variables, &url);
    }
}

fn add_relay(variables: &mut Variables, url: &str) {
    if URL_VARIABLES.iter().any(|name| variables.contains_key(*name)) {
        return;
    }
    variables.extend(URL_VARIABLES.map(|name| (name.to_owned(), url.to_owned())));
    let direct = variables.get("NO_PROXY").or(variables.get("no_proxy")).map_or(LOOPBACK, String::as_str).to_owned();
    for (name, value) in [("NO_PROXY", direct.as_str()), ("no_proxy", direct.as_str()), ("NODE_USE_ENV_PROXY", "1")] {
        variables.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    // Java reads no proxy variables.
    let (host, port) = url.trim_start_matches("http://").split_once(':').unwrap_or_default();
    let java = ["http", "https"].map(|scheme| format!("-D{scheme}.proxyHost={host} -D{scheme}.proxyPort={port}"));
    let options = variables.entry("MAVEN_OPTS".to_owned()).or_default();
    *options = format!("{} -Daether.connector.http.useSystemProperties=true {options}", java.join(" "));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_of_the_user_take_precedence() {
        let with = |name: &str, value: &str| {
            let mut variables = Variables::from([(name.to_owned(), value.to_owned())]);
            add_relay(&mut variables, "http://127.0.0.1:9");
            variables
        };
        assert_eq!(with("HTTPS_PROXY", "http://own.test").len(), 1);
        assert_eq!(with("NO_PROXY", "own.test")["no_proxy"], "own.test");
        let options = &with("MAVEN_OPTS", "-Xmx1g")["MAVEN_OPTS"];
        assert!(options.contains("-Dhttps.proxyPort=9 ") && options.ends_with(" -Xmx1g"), "{options}");
    }
}
