//! Chooses an app's port from the ports that its image exposes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Images that are based on `php:fpm` inherit this port, which does not speak HTTP.
const FASTCGI_PORT: u16 = 9000;
const HTTP_PORT: u16 = 80;

/// Where an app's requests go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedPort {
    pub number: u16,
    /// The value of `$PORT`. An image's own is kept, because it may be that of a backend behind the exposed port.
    pub variable: String,
}

impl ExposedPort {
    /// The only TCP port among `exposed`, such as `80/tcp`, or else 80 if all others are private.
    /// `env` holds the image's variables as `NAME=value`.
    pub fn only(exposed: &[String], env: &[String]) -> Option<Self> {
        let value = |prefix: &str| env.iter().rev().find_map(|entry| entry.strip_prefix(prefix));
        let mut ports: BTreeSet<u16> = exposed.iter().filter_map(|entry| tcp_port(entry)).collect();
        if value("PHP_INI_DIR=").is_some() {
            ports.remove(&FASTCGI_PORT);
        }
        if ports.contains(&HTTP_PORT) {
            ports.retain(|port| !is_private_port(*port));
        }
        let number = *ports.first().filter(|_| ports.len() == 1)?;
        let own = value("PORT=").filter(|own| !own.is_empty());
        Some(Self { number, variable: own.map_or_else(|| number.to_string(), str::to_owned) })
    }
}

impl From<u16> for ExposedPort {
    fn from(number: u16) -> Self {
        Self { number, variable: number.to_string() }
    }
}

/// Whether `port` usually serves something other than visitors' plain HTTP.
pub fn is_private_port(port: u16) -> bool {
    let is_tls = matches!(port, 443 | 8443);
    let is_other_service = matches!(port, 22 | 3306 | 4369 | 5432 | 6379 | 11211 | 27017);
    let is_for_operators = matches!(port, 2019 | 2112 | 5005 | 5678 | 6060 | 9090..=9999);
    let is_ephemeral = port >= 32768;
    is_tls || is_other_service || is_for_operators || is_ephemeral
}

fn tcp_port(entry: &str) -> Option<u16> {
    entry.strip_suffix("/tcp").unwrap_or(entry).parse().ok().filter(|port| *port != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unambiguous_tcp_port_is_chosen() {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (exposed, env, expected) in [
            ("80/tcp", "", Some((80, "80"))),
            ("9090 9090/tcp 53/udp", "PORT=", Some((9090, "9090"))),
            ("80/tcp", "PORT=1 PORT=3000 DB_PORT=5432", Some((80, "3000"))),
            ("9000/tcp", "", Some((9000, "9000"))),
            ("9000/tcp 80/tcp", "PHP_INI_DIR=/etc", Some((80, "80"))),
            ("9000/tcp", "PHP_INI_DIR=/etc", None),
            ("80/tcp 443/tcp 443/udp 2019/tcp", "", Some((80, "80"))),
            ("80/tcp 3000/tcp", "", None),
            ("8081/tcp 9200/tcp", "", None),
            ("0/tcp 65536/tcp http", "PORT=3000", None),
        ] {
            let port = ExposedPort::only(&words(exposed), &words(env));
            assert_eq!(port.as_ref().map(|port| (port.number, port.variable.as_str())), expected, "{exposed} {env}");
        }
    }
}
