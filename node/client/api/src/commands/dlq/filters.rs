//! The flags that select dead letters.

use whisp_public_api::bodies::dead_letters::DeadLetterCount;

use super::{route, unable_to_list};
use crate::{
    Client, Error, Route,
    commands::activation::{name_filter, time},
};

const UNSUPPORTED: &str = "The host cannot select dead letters. Upgrade every node, then run `whisp cluster finalize`";

#[derive(Debug, clap::Args)]
#[group(id = "filters", multiple = true)]
pub struct Filters {
    /// Only the letters of this action, or of the steps of this sequence or composition
    #[arg(long, value_name = "NAME", value_parser = parse_action)]
    action: Option<String>,
    /// Only work that failed at this time or later: an age such as 2h, a local time such as "2030-01-31 12:00", or a
    /// time in RFC 3339
    #[arg(long, value_name = "TIME", value_parser = time::parse_time)]
    since: Option<u64>,
    /// Only work that failed at this time or earlier, written as for --since
    #[arg(long, visible_alias = "upto", value_name = "TIME", value_parser = time::parse_end)]
    until: Option<u64>,
    /// Only the letters whose payload or error contains TEXT, in any letter case
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    search: Option<String>,
}

impl Filters {
    pub fn is_empty(&self) -> bool {
        self.parameters().next().is_none()
    }

    /// The route of the selection. An older host would ignore its parameters, and redrive or purge every letter.
    pub fn route(&self, client: &Client) -> Result<Route, Error> {
        if !self.is_empty() {
            let count: DeadLetterCount = client.get_as(&route().query("count", true)).map_err(unable_to_list)?;
            count.functions.ok_or_else(|| Error::Failed(UNSUPPORTED.to_owned()))?;
        }
        Ok(self.parameters().fold(route(), |route, (name, value)| route.query(name, value)))
    }

    fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> {
        let [since, until] = [self.since, self.until].map(|time| time.map(|unix_ms| unix_ms.to_string()));
        let all = [("name", self.action.clone()), ("since", since), ("upto", until), ("search", self.search.clone())];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

/// An empty name, as from an unset variable, must not select every letter.
fn parse_action(text: &str) -> Result<String, String> {
    name_filter(Some(text)).map_err(|error| error.to_string())?.ok_or_else(|| "expected an action's name".to_owned())
}
