//! The relay to the operator's proxy that this process uses. Like `HTTPS_PROXY`, it applies to the whole process.

use std::sync::{Mutex, MutexGuard, PoisonError};

use reqwest::{NoProxy, Proxy};
use whisp_sandbox::ProxyRelay;

/// Gives a worker the URL of its relay.
pub(crate) const RELAY_VARIABLE: &str = "WHISP_PROXY_RELAY";

/// The relay would connect to these directly, and a client reports its own failures best.
const DIRECT: &str = "localhost,::1,127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16";

static CURRENT: Mutex<ProcessProxy> = Mutex::new(ProcessProxy::Unset);

pub enum ProcessProxy {
    /// This process connects directly, and its children follow the variables that they inherit.
    Unset,
    /// Its children connect directly too.
    Off,
    Node(ProxyRelay),
    /// The URL of the relay that the node runs for this worker.
    Worker(String),
}

impl ProcessProxy {
    /// Applies to the clients that [`http_client`](crate::http_client) makes from now on.
    pub fn install(self) {
        *current() = self;
    }

    /// The variables for a child that runs no user code.
    pub fn child_variables() -> Vec<(&'static str, String)> {
        let current = current();
        if matches!(*current, Self::Unset) {
            return Vec::new();
        }
        let url = current.url().unwrap_or_default();
        let variables = [("HTTPS_PROXY", url), ("HTTP_PROXY", url), ("ALL_PROXY", url), ("NO_PROXY", DIRECT)];
        variables.map(|(name, value)| (name, value.to_owned())).into()
    }

    /// As [`ProxyRelay::take_failure`], for the node's relay.
    pub fn take_failure() -> Option<String> {
        match &*current() {
            Self::Node(relay) => relay.take_failure(),
            Self::Unset | Self::Off | Self::Worker(_) => None,
        }
    }

    pub(crate) fn for_client() -> Option<Proxy> {
        let proxy = Proxy::all(current().url()?).expect("a relay has a valid URL");
        Some(proxy.no_proxy(NoProxy::from_string(DIRECT)))
    }

    fn url(&self) -> Option<&str> {
        match self {
            Self::Unset | Self::Off => None,
            Self::Node(relay) => Some(relay.url()),
            Self::Worker(url) => Some(url),
        }
    }
}

fn current() -> MutexGuard<'static, ProcessProxy> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}
