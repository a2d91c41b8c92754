//! `[metrics]` and `[tracing]`.

use std::net::SocketAddr;

use serde::Deserialize;
use url::Url;
use whisp_invoke::config::Tracing;

use super::{Address, ConfigError, IpNetwork};

/// Where OTLP/HTTP collectors receive traces.
const TRACES_PATH: &str = "/v1/traces";
/// A function has up to 48 series, and a scrape needs no key.
const MAX_FUNCTIONS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Metrics {
    /// A listener that serves only `/metrics`.
    pub addr: Option<SocketAddr>,
    /// Whether the API's listeners serve `/metrics`. Default: unless there is an `addr`.
    pub on_api: bool,
    /// The public networks that may read metrics.
    pub allowed_networks: Vec<IpNetwork>,
    /// How many functions have series of their own.
    pub max_functions: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RawMetrics {
    pub addr: Option<Address>,
    on_api: Option<bool>,
    allowed_networks: Vec<String>,
    max_functions: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RawTracing {
    pub otlp_endpoint: Option<String>,
    sample_ratio: Option<f64>,
    follow_caller: Option<bool>,
}

impl RawMetrics {
    pub fn checked(&self) -> Result<Metrics, ConfigError> {
        let addr = self.addr.clone().map(|addr| addr.listen("metrics.addr")).transpose()?;
        if self.max_functions > MAX_FUNCTIONS {
            return Err(ConfigError::invalid("metrics.max_functions", format!("must be 0 to {MAX_FUNCTIONS}")));
        }
        let networks = self.allowed_networks.iter().map(|network| network.parse()).collect::<Result<_, String>>();
        let allowed_networks = networks.map_err(|reason| ConfigError::invalid("metrics.allowed_networks", reason))?;
        let on_api = self.on_api.unwrap_or(addr.is_none());
        Ok(Metrics { addr, on_api, allowed_networks, max_functions: self.max_functions })
    }
}

impl RawTracing {
    /// `None` if tracing is off.
    pub fn checked(&self) -> Result<Option<Tracing>, ConfigError> {
        let sample_ratio = self.sample_ratio.unwrap_or(1.0);
        if !(0.0..=1.0).contains(&sample_ratio) {
            return Err(ConfigError::invalid("tracing.sample_ratio", "must be 0 to 1"));
        }
        let Some(endpoint) = self.otlp_endpoint.as_deref().map(str::trim).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let invalid = |reason| ConfigError::invalid("tracing.otlp_endpoint", reason);
        let endpoint = Url::parse(endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut endpoint = endpoint
            .ok_or_else(|| invalid("must be the URL of an OTLP/HTTP collector, such as http://localhost:4318"))?;
        if !endpoint.username().is_empty() || endpoint.password().is_some() {
            return Err(invalid("must not contain credentials; put them in OTEL_EXPORTER_OTLP_HEADERS"));
        }
        let path = endpoint.path().trim_end_matches('/');
        let path = format!("{}{TRACES_PATH}", path.strip_suffix(TRACES_PATH).unwrap_or(path));
        endpoint.set_path(&path);
        Ok(Some(Tracing { endpoint, sample_ratio, follow_caller: self.follow_caller.unwrap_or(true) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::parse;

    fn tracing(text: &str) -> Result<Option<Tracing>, String> {
        parse::<RawTracing>(text).unwrap().checked().map_err(|error| error.to_string())
    }

    #[test]
    fn the_endpoint_may_include_the_traces_path() {
        let endpoint =
            |url: &str| tracing(&format!("otlp_endpoint = {url:?}")).map(|on| on.unwrap().endpoint.to_string());
        for url in ["http://collector:4318", "http://collector:4318/", "http://collector:4318/v1/traces"] {
            assert_eq!(endpoint(url).unwrap(), "http://collector:4318/v1/traces");
        }
        assert_eq!(endpoint("https://collector/otlp").unwrap(), "https://collector/otlp/v1/traces");
        assert!(endpoint("collector:4318").unwrap_err().contains("such as http://localhost:4318"));
        let error = endpoint("https://user:hunter2@collector").unwrap_err();
        assert!(error.contains("OTEL_EXPORTER_OTLP_HEADERS") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn tracing_is_off_without_an_endpoint_and_its_ratio_is_a_fraction() {
        assert_eq!(tracing("otlp_endpoint = ''\nsample_ratio = 1"), Ok(None));
        for ratio in ["-0.1", "10", "nan"] {
            assert_eq!(
                tracing(&format!("sample_ratio = {ratio}")).unwrap_err(),
                "tracing.sample_ratio: must be 0 to 1"
            );
        }
    }

    #[test]
    fn the_functions_with_series_are_bounded() {
        let checked = |text: &str| parse::<RawMetrics>(text).unwrap().checked();
        assert_eq!(checked("").unwrap().max_functions, 0);
        assert_eq!(
            checked("max_functions = 1001").unwrap_err().to_string(),
            "metrics.max_functions: must be 0 to 1000"
        );
    }

    #[test]
    fn a_metrics_address_takes_metrics_off_the_api_by_default() {
        let on_api = |text: &str| parse::<RawMetrics>(text).unwrap().checked().unwrap().on_api;
        assert!(on_api("") && on_api("addr = ':9090'\non_api = true"));
        assert!(!on_api("addr = ':9090'") && !on_api("on_api = false"));
    }
}
