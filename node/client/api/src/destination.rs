//! Where requests would go, for checks that must precede the first one.

use std::fmt;

use url::Url;

use crate::{Client, Connection, Error, HostList, Properties};

/// The API hosts of one cluster, normalized for comparison.
#[derive(Debug, Clone)]
pub struct ApiHosts(Vec<Url>);

impl ApiHosts {
    /// # Errors
    /// Unless `text` is a valid value of `--apihost`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        HostList::parse(text).map(Self)
    }

    /// All of `other` must be included, because failover may lead to any of them.
    pub fn includes(&self, other: &Self) -> bool {
        other.urls().all(|url| self.urls().any(|own| own == url))
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        other.urls().any(|url| self.urls().any(|own| own == url))
    }

    fn urls(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|url| url.as_str().trim_end_matches('/'))
    }
}

impl fmt::Display for ApiHosts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.urls().collect::<Vec<_>>().join(","))
    }
}

/// Not `Debug`: it holds a key.
pub struct Destination {
    pub hosts: ApiHosts,
    /// The flag, variable or file that names the hosts.
    pub source: Option<String>,
    pub key: Option<String>,
}

impl Destination {
    /// # Errors
    /// If a setting is invalid.
    pub fn of(connection: &Connection) -> Result<Self, Error> {
        Self::new(connection.settings()?)
    }

    /// The destination of `properties` without flags and variables.
    ///
    /// # Errors
    /// If the host is invalid.
    pub fn of_file(properties: &Properties) -> Result<Self, Error> {
        Self::new(Connection::default().resolve(properties, |_| None))
    }

    /// # Errors
    /// If the host is invalid.
    pub fn of_client(client: &Client) -> Result<Self, Error> {
        Ok(Self { hosts: ApiHosts::parse(&client.host_list())?, source: None, key: Some(client.key().to_owned()) })
    }

    fn new(settings: crate::connection::Settings) -> Result<Self, Error> {
        let hosts = ApiHosts::parse(settings.host())?;
        let key = settings.credentials().ok().map(|(key, _)| key);
        Ok(Self { hosts, source: settings.host_source, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_as_urls() {
        let cluster = ApiHosts::parse("a.test, https://b.test/api/").unwrap();
        let includes = |text: &str| cluster.includes(&ApiHosts::parse(text).unwrap());
        for same in ["https://A.test:443/", "b.test/api", "b.test/api,a.test"] {
            assert!(includes(same), "{same}");
        }
        for other in ["http://a.test", "a.test:8443", "a.test.example", "b.test", "a.test,c.test"] {
            assert!(!includes(other), "{other}");
        }
    }
}
