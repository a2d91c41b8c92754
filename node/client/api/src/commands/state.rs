//! `whisp state`: the key-value store of the key's namespace.

use std::{
    io::{self, IsTerminal, Read},
    num::NonZeroU64,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::kv::{MAX_VALUE_BYTES, check_key};
use serde_json::{Value, json};
use whisp_public_api::bodies::state::{AppliedBatch, StateKeyPage};

use super::{activation::time::parse_duration, table::cell};
use crate::{Connection, DEFAULT_NAMESPACE, Error, Route, output};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print a key's value; --json adds its ETag and expiry
    Get(Key),
    /// Set a key
    Put {
        #[command(flatten)]
        key: Key,
        /// The value [default: all of standard input]
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
        /// Lifetime, such as 30s or 7d [default: unlimited]
        #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
        ttl: Option<NonZeroU64>,
        /// Fail unless the key has this ETag
        #[arg(long, value_name = "ETAG")]
        if_match: Option<String>,
        /// Fail if the key exists
        #[arg(long, conflicts_with = "if_match")]
        if_absent: bool,
    },
    /// Delete a key
    Delete(Key),
    /// List keys in order
    List {
        /// What the keys begin with; * stands for any text
        prefix: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show the number of keys, their size and the limit
    Usage(Connection),
}

#[derive(Debug, clap::Args)]
pub struct Key {
    /// Up to 1,024 letters, digits, hyphens, underscores and dots
    #[arg(value_name = "KEY", value_parser = |key: &str| check_key(key).map(|()| key.to_owned()))]
    name: String,
    #[command(flatten)]
    connection: Connection,
}

fn parse_seconds(text: &str) -> Result<NonZeroU64, String> {
    let millis = parse_duration(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(millis / 1000).filter(|_| millis % 1000 == 0).ok_or_else(|| "expected whole seconds".to_owned())
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Get(key) => key.get().map_err(|error| key.failed("get", error)),
        Command::Put { key, value, ttl, if_match, if_absent } => {
            let value = value.map_or_else(read_standard_input, |text| Ok(text.into_bytes()))?;
            let mut put = json!({ "op": "put", "key": key.name, "valueBase64": STANDARD.encode(value), "ttl": ttl });
            if let Some(etag) = if_match {
                put["ifMatch"] = etag.into();
            } else if if_absent {
                put["ifNoneMatch"] = "*".into();
            }
            let reply = key.connection.client()?.post(&container().join("batch"), &json!({ "operations": [put] }));
            let applied: AppliedBatch = reply.map_err(|error| key.failed("set", error))?.json()?;
            key.report("set", &json!({ "key": key.name, "etag": applied.etag }))
        }
        Command::Delete(key) => {
            key.connection.client()?.delete(&key.route()).map_err(|error| key.failed("delete", error))?;
            key.report("deleted", &json!({ "key": key.name }))
        }
        Command::List { prefix, connection } => list(&prefix.unwrap_or_default(), &connection),
        Command::Usage(connection) => {
            let size =
                connection.client()?.get(&container()).map_err(|error| error.context("Unable to get the usage"))?;
            let [keys, used, allowed] = ["keys", "bytesUsed", "bytesAllowed"].map(|name| cell(&size[name]));
            if connection.json {
                output::json(&size)
            } else {
                output::line(&format!("keys: {keys}\nbytes: {used} of {allowed}"))
            }
        }
    }
}

impl Key {
    fn get(&self) -> Result<(), Error> {
        let client = self.connection.client()?;
        let response = client.get_raw(&self.route())?;
        if response.status != 200 {
            return Err(client.reply(response).error());
        }
        if self.connection.json {
            let header = |name| response.headers.get(name).and_then(|value| value.to_str().ok());
            let expires = header("x-key-expires-ms").and_then(|text| text.parse::<u64>().ok());
            let expires = expires.filter(|expires| *expires != protocol::kv::NEVER_MS);
            let mut shown = json!({ "key": self.name, "etag": header("etag"), "expires": expires });
            match str::from_utf8(&response.body) {
                Ok(text) => shown["value"] = text.into(),
                Err(_) => shown["valueBase64"] = STANDARD.encode(&response.body).into(),
            }
            output::json(&shown)
        } else if io::stdout().is_terminal() {
            output::line(&output::clean_lines(&String::from_utf8_lossy(&response.body)))
        } else {
            output::bytes(&response.body)
        }
    }

    fn route(&self) -> Route {
        container().join("data").join(&self.name)
    }

    fn failed(&self, verb: &str, error: Error) -> Error {
        error.context(format_args!("Unable to {verb} the key '{}'", self.name))
    }

    fn report(&self, verb: &str, json: &Value) -> Result<(), Error> {
        if self.connection.json { output::json(json) } else { output::ok(format_args!("{verb} {}", self.name)) }
    }
}

fn list(prefix: &str, connection: &Connection) -> Result<(), Error> {
    let (client, route) = (connection.client()?, container().join("data").query("match", format!("{prefix}*")));
    let (mut cursor, mut all) = (Some("0".to_owned()), Vec::new());
    while let Some(current) = cursor {
        let page = client.get_as::<StateKeyPage>(&route.clone().query("cursor", current));
        let page = page.map_err(|error| error.context("Unable to list the keys"))?;
        let mut keys = page.keys.iter().map(cell);
        if connection.json {
            all.extend(keys);
        } else {
            keys.try_for_each(|key| output::line(&key))?;
        }
        cursor = page.cursor.as_str().map(str::to_owned);
    }
    if connection.json { output::json(&all) } else { Ok(()) }
}

fn read_standard_input() -> Result<Vec<u8>, Error> {
    if io::stdin().is_terminal() {
        return Err(Error::Usage("Pass the value as an argument, or redirect standard input".to_owned()));
    }
    let mut value = Vec::new();
    match io::stdin().take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut value) {
        Ok(..=MAX_VALUE_BYTES) => Ok(value),
        Ok(_) => Err(Error::Usage(format!("The value exceeds {} MB", MAX_VALUE_BYTES >> 20))),
        Err(error) => Err(Error::Failed(format!("Unable to read standard input: {error}"))),
    }
}

fn container() -> Route {
    Route::new(["state", "containers", DEFAULT_NAMESPACE])
}
