//! The filters of `activation list` that OpenWhisk's listing cannot answer.

use clap::builder::NonEmptyStringValueParser;
use protocol::ActivationId;
use serde_json::value::RawValue;
use whisp_public_api::bodies::activations::ActivationPage;

use super::record::{self, Activation};
use crate::{Client, DEFAULT_NAMESPACE, Error, Route, oldest_host, units};

const STATUSES: [&str; 5] = ["success", "failure", "application-error", "developer-error", "internal-error"];
/// What a limit of 0 stands for.
const PAGE: usize = 200;

#[derive(Debug, clap::Args)]
pub(super) struct Filters {
    /// Only activations that failed or answered 5xx, without cancelled ones
    #[arg(long)]
    errors: bool,
    /// Only activations with this outcome; failure stands for all three errors
    #[arg(long, value_parser = STATUSES)]
    status: Option<String>,
    /// Only web calls and requests to apps that got this status, such as 503, or one of a class, such as 5xx
    #[arg(long, value_name = "CODE", value_parser = parse_http_status)]
    http_status: Option<String>,
    /// Only slow activations, which took at least this long, such as 2s; a bare number is in milliseconds
    #[arg(long, value_name = "DURATION", value_parser = units::milliseconds)]
    min_duration: Option<u32>,
    /// Only cold starts
    #[arg(long)]
    cold: bool,
    /// Leave out cold starts
    #[arg(long, conflicts_with = "cold")]
    warm: bool,
    /// Only activations that this one caused, such as the steps of a sequence, the actions of a fire or the calls of a function
    #[arg(long, value_name = "ID")]
    cause: Option<ActivationId>,
    /// Only activations whose name or package contains TEXT, in any letter case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    name_contains: Option<String>,
}

/// One of the [`Filters`] that the user has set.
struct Filter {
    flag: &'static str,
    parameter: &'static str,
    value: String,
}

type Page = ActivationPage<Box<RawValue>>;

impl Filters {
    pub fn is_empty(&self) -> bool {
        self.chosen().next().is_none()
    }

    /// Whether a match can be a "success" that only its HTTP status explains. The columns of `wsk` lack that.
    pub fn concern_http(&self) -> bool {
        self.errors || self.http_status.is_some()
    }

    /// The search, to which the parameters of a listing can be added.
    pub fn route(&self) -> Route {
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "activationsearch"]);
        self.chosen().fold(route, |route, filter| route.query(filter.parameter, filter.value))
    }

    /// The summaries of up to `limit` matches after the first `skip`.
    pub fn list(&self, client: &Client, route: &Route, skip: usize, limit: usize) -> Result<Vec<Box<RawValue>>, Error> {
        let wanted = skip.saturating_add(if limit == 0 { PAGE } else { limit });
        let (mut found, mut next) = (Vec::new(), Some(route.clone()));
        while let Some(request) = next.filter(|_| found.len() < wanted) {
            let page = self.page(client, &request.query("limit", PAGE.min(wanted - found.len())))?;
            found.extend(page.activations);
            next = page.next.map(|cursor| route.clone().query("cursor", cursor));
        }
        Ok(found.into_iter().skip(skip).collect())
    }

    fn page(&self, client: &Client, route: &Route) -> Result<Page, Error> {
        let page: Page = client.get_as(route).map_err(|error| match self.chosen().next() {
            Some(filter) if error.is_not_found() => Error::Failed(oldest_host::needed_for(filter.flag)),
            _ => error,
        })?;
        // A host that lists no filters has ignored some.
        if page.filters.is_some() { Ok(page) } else { Err(oldest_host::refusal()) }
    }

    fn chosen(&self) -> impl Iterator<Item = Filter> {
        let all = [
            ("--errors", "errors", self.errors.then(|| true.to_string())),
            ("--status", "status", self.status.as_ref().map(|status| status.to_lowercase().replace('-', "_"))),
            ("--http-status", "httpStatus", self.http_status.clone()),
            ("--min-duration", "minDuration", self.min_duration.map(|ms| ms.to_string())),
            ("--cold", "cold", self.cold.then(|| true.to_string())),
            ("--warm", "cold", self.warm.then(|| false.to_string())),
            ("--cause", "cause", self.cause.map(|id| id.to_string())),
            ("--name-contains", "q", self.name_contains.clone()),
        ];
        all.into_iter().filter_map(|(flag, parameter, value)| Some(Filter { flag, parameter, value: value? }))
    }
}

fn parse_http_status(text: &str) -> Result<String, &'static str> {
    let text = text.to_ascii_lowercase();
    match text.as_bytes() {
        [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'] | [b'1'..=b'5', b'x', b'x'] => Ok(text),
        _ => Err("expected a status such as 503, or a class such as 5xx"),
    }
}

/// The whole records of `summaries`.
pub(super) fn records(client: &Client, summaries: &[Box<RawValue>]) -> Result<Vec<Box<RawValue>>, Error> {
    summaries.iter().map(|json| client.get_as(&record::route().join(&Activation::parse(json)?.activation_id))).collect()
}
