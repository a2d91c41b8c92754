//! `activation list --status`, which OpenWhisk's listing cannot answer.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::record::{self, Activation};
use crate::{Client, DEFAULT_NAMESPACE, Error, Route};

pub(super) const STATUSES: [&str; 5] = ["success", "failure", "application-error", "developer-error", "internal-error"];
/// What a limit of 0 stands for.
const PAGE: usize = 200;

#[derive(Deserialize)]
struct Page {
    activations: Vec<Box<RawValue>>,
    next: Option<String>,
}

/// The search for one of [`STATUSES`]. It takes the filters of a listing.
pub(super) fn route(status: &str) -> Route {
    let status = status.to_lowercase().replace('-', "_");
    Route::new(["namespaces", DEFAULT_NAMESPACE, "activationsearch"]).query("status", status)
}

/// The summaries of up to `limit` matches after the first `skip`.
pub(super) fn list(client: &Client, route: &Route, skip: usize, limit: usize) -> Result<Vec<Box<RawValue>>, Error> {
    let wanted = skip.saturating_add(if limit == 0 { PAGE } else { limit });
    let (mut found, mut next) = (Vec::new(), Some(route.clone()));
    while let Some(request) = next.filter(|_| found.len() < wanted) {
        let page: Page = match client.get_as(&request.query("limit", PAGE.min(wanted - found.len()))) {
            Err(error) if error.is_not_found() => return Err(Error::Failed("--status needs a Whisp host".to_owned())),
            page => page?,
        };
        found.extend(page.activations);
        next = page.next.map(|cursor| route.clone().query("cursor", cursor));
    }
    Ok(found.into_iter().skip(skip).collect())
}

/// The whole records of `summaries`.
pub(super) fn records(client: &Client, summaries: &[Box<RawValue>]) -> Result<Vec<Box<RawValue>>, Error> {
    summaries.iter().map(|json| client.get_as(&record::route().join(&Activation::parse(json)?.activation_id))).collect()
}
