//! `whisp stats`. `document` is what the host sends, and `overview` and `detail` turn it into text.

mod detail;
mod document;
mod overview;
mod refusals;
#[cfg(test)]
mod tests;

use protocol::call_stats::CallType;
use whisp_public_api::bodies::stats::CallStats;

use super::{activation::time, entity::Target};
use crate::{
    Client, Collection, Connection, DEFAULT_NAMESPACE, Error, Method, Name, Reply, Route, oldest_host, output,
};

/// The most that a host lists. It lists the busiest first, and a failing function may be the least busy.
const MAX_ENTRIES: usize = 5000;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A function, sequence or app, as [PACKAGE/]NAME [default: a table of all that were called]
    name: Option<String>,
    /// Start of the period: an age such as 24h, a time in RFC 3339, or milliseconds since the epoch [default: an hour
    /// before its end]
    #[arg(long, value_name = "TIME", value_parser = time::parse_time)]
    since: Option<u64>,
    /// End of the period, written as for --since [default: now]
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time::parse_end)]
    upto: Option<u64>,
    /// Only calls of this type [default: all; with NAME, the requests of an app, or the whole runs of a composition]
    #[arg(long = "type", value_name = "TYPE", value_parser = CallType::ALL.map(CallType::as_str))]
    call_type: Option<String>,
    /// List at most N without errors, after all with errors; 0 lists all
    #[arg(short, long, value_name = "N", default_value_t = 20, conflicts_with_all = ["name", "json"])]
    limit: usize,
    #[command(flatten)]
    connection: Connection,
}

impl Arguments {
    pub fn run(self) -> Result<(), Error> {
        if self.since.zip(self.upto).is_some_and(|(since, upto)| since > upto) {
            return Err(Error::Usage("--since must be earlier than --upto, as in --since 2h --upto 1h".to_owned()));
        }
        let name = self.name.as_deref().map(Name::parse).transpose()?;
        let client = self.connection.client()?;
        let (mut reply, mut stats) = self.fetch(&client, name.as_ref(), self.call_type.as_deref())?;
        let period = self.period_flags(&stats);
        let mut other_types = None;
        if let Some((name, main)) = name.as_ref().zip(detail::main_type(&stats)).filter(|_| self.call_type.is_none()) {
            other_types = detail::other_types(&stats, main, &name.relative(), &period);
            (reply, stats) = self.fetch(&client, Some(name), Some(main.as_str()))?;
        }
        // A deleted function keeps its figures, so only a name without calls must exist.
        if let Some(name) = name.clone().filter(|_| stats.total.activations == 0) {
            Target { client, collection: Collection::Actions, name, json: false }.get_to("get the statistics of")?;
        }
        if self.connection.json {
            return output::line(&output::pretty(&reply.text));
        }
        let mut paragraphs = match name {
            Some(name) => detail::paragraphs(&stats, &name.relative(), &period),
            None => overview::paragraphs(&stats, self.limit, &period),
        };
        paragraphs.extend(other_types);
        paragraphs.extend(refusals::paragraph(&stats));
        paragraphs.extend(document::caveats(&stats));
        output::line(&paragraphs.join("\n\n"))
    }

    fn fetch(
        &self,
        client: &Client,
        name: Option<&Name>,
        call_type: Option<&str>,
    ) -> Result<(Reply, CallStats), Error> {
        let route = call_type.into_iter().fold(self.route(name), |route, it| route.query("type", it));
        let reply = client.send(Method::GET, &route, None).and_then(Reply::success);
        let reply = reply.map_err(|error| error.context("Unable to get the statistics"))?;
        let stats: CallStats = reply.json()?;
        if !stats.knows_http_statuses() {
            return Err(oldest_host::refusal());
        }
        Ok((reply, stats))
    }

    fn route(&self, name: Option<&Name>) -> Route {
        let mut route = match name {
            Some(name) => Route::new(["namespaces", &name.namespace, "activationstats"]).query("name", name.relative()),
            None => Route::new(["namespaces", DEFAULT_NAMESPACE, "activationstats"]).query("limit", MAX_ENTRIES),
        };
        for (parameter, time) in [("since", self.since), ("upto", self.upto)] {
            if let Some(time) = time {
                route = route.query(parameter, time);
            }
        }
        route
    }

    /// The flags with which a suggested command covers the same calls, even if it is run later.
    fn period_flags(&self, stats: &CallStats) -> String {
        let since = format!("--since {}", rfc_3339(stats.since));
        if self.upto.is_some() { format!("{since} --upto {}", rfc_3339(stats.end())) } else { since }
    }
}

fn rfc_3339(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| unix_ms.to_string(), |time| time.to_string())
}
