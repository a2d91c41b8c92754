//! Lets the program reword a host's refusals. A library's client keeps the host's own texts.

use std::sync::{Arc, OnceLock};

use serde::Deserialize;

use super::{Client, Method};

static EXPLAINER: OnceLock<Explainer> = OnceLock::new();

/// Explains the host's text for a request. The client is for lookups, and its own refusals are not explained.
pub(crate) type Explainer = fn(&Client, &Request, &str) -> Option<Explanation>;

/// A request that has been sent.
#[derive(Clone)]
pub(crate) struct Request {
    pub method: Method,
    /// Without the query, which may hold secrets.
    pub url: String,
    pub json: Option<Arc<[u8]>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Explanation {
    pub cause: String,
    pub remedy: Option<String>,
}

/// Applies to all clients that are created later.
pub(crate) fn set_explainer(explainer: Explainer) {
    EXPLAINER.get_or_init(|| explainer);
}

pub(crate) fn explainer() -> Option<Explainer> {
    EXPLAINER.get().copied()
}

impl Client {
    /// Explains a response that blames the request. Other errors keep their text and the code for the host's log.
    pub(crate) fn explain(&self, request: &Request, status: u16, body: &[u8]) -> Option<Explanation> {
        #[derive(Deserialize)]
        struct Body {
            error: String,
        }
        let explainer = self.options.explainer.filter(|_| (400..500).contains(&status))?;
        let Body { error } = serde_json::from_slice(body).ok()?;
        let mut lookups = self.clone();
        lookups.options.explainer = None;
        explainer(&lookups, request, &error)
    }
}
