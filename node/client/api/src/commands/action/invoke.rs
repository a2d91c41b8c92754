//! `whisp action invoke`.

use protocol::{ActivationId, delay::MAX_DELAY_MS, ordering::MAX_KEY_BYTES};

use crate::{
    ApiError, Client, Collection, Connection, Error, Name, Outcome, Route,
    commands::{
        activation::{delayed, steps, time},
        entity::Target,
        lookup::{job::Job, progress},
        values::{Assignments, IdempotencyKey, Parameters},
    },
    oldest_host,
    output::{self, bold, clean},
};

/// The exit code if the action failed: the low byte of the status 502.
const FAILED: u8 = 246;
/// The exit code if the host stopped waiting for the action: the status 202.
const UNFINISHED: u8 = 202;
/// The arguments that a delayed call cannot have.
const NOT_DELAYED: [&str; 3] = ["blocking", "result", "ordering_key"];

#[derive(Debug, clap::Args)]
pub struct Invoke {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    /// Wait for the action and print its activation record
    #[arg(short, long)]
    blocking: bool,
    /// Wait for the action and print only its result
    #[arg(short, long)]
    result: bool,
    /// Run this version, such as 0.0.3, or this revision, such as r1234
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    #[command(flatten)]
    idempotency: IdempotencyKey,
    /// Start only after the action's earlier calls with this key have ended
    #[arg(long, value_name = "KEY", value_parser = parse_ordering_key)]
    ordering_key: Option<String>,
    /// Start after this time, such as 90s, 3h or 7d, of at most 366d
    #[arg(long, value_name = "DURATION", value_parser = parse_delay, conflicts_with_all = NOT_DELAYED)]
    delay: Option<u64>,
    /// Start at this time: a local time such as "2030-01-31 12:00", or a time in RFC 3339
    #[arg(long, value_name = "TIME", value_parser = time::parse_instant, conflicts_with = "delay", conflicts_with_all = NOT_DELAYED)]
    at: Option<u64>,
    /// With --delay or --at, replace the action's waiting call that has this key
    #[arg(long, value_name = "KEY", value_parser = delayed::parse_key)]
    delay_key: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Invoke {
    pub fn run(self) -> Result<(), Error> {
        let delayed_route = self.delayed_route()?;
        let is_delayed = delayed_route.is_some();
        let mut target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        target.client = target.client.with_idempotency_key(self.idempotency.key);
        if let Some(key) = self.ordering_key {
            require_ordering_keys(&target.client)?;
            target.client = target.client.with_ordering_key(key);
        }
        let blocking = self.blocking || self.result;
        if is_delayed {
            delayed::require_support(&target.client)?;
        }
        let mut route = delayed_route.unwrap_or_else(|| target.name.route(Collection::Actions));
        if let Some(key) = &self.delay_key {
            target.client.require_flow_control("--delay-key")?;
            route = route.query("key", key);
        }
        if let Some(version) = &self.version {
            super::history::require_versions(&target)?;
            route = route.query("version", version);
        }
        let mut invoked = target.client.invoke_at(route, &self.parameters.read()?, blocking);
        if is_delayed && let Err(Error::Api(refusal @ ApiError { status: 422, .. })) = &mut invoked {
            refusal.hint = Some("the delay is part of the payload, so another time needs another key".to_owned());
        }
        let invocation = invoked.map_err(target.unable("invoke"))?;
        let (name, id) = (target.name.to_string(), &invocation.activation_id);
        if is_delayed && !target.json {
            // The earlier call may have run or been cancelled.
            if invocation.reply.is_replay {
                let job = Job::find(&target.client, id).ok();
                let state: String = job.as_ref().map_or_else(|| "has no record.".to_owned(), progress::describe);
                return output::ok(format_args!("the key belongs to the call {}, which {state}", bold(id)));
            }
            // The ID of a delayed call carries its due time.
            let due = id.parse::<ActivationId>().map(|id| time::with_zone(id.unix_ms())).unwrap_or_default();
            return output::ok(format_args!("delayed {} until {due} with id {}", bold(&name), bold(id)));
        }
        let is_finished = invocation.outcome != Outcome::Pending;
        if let Some(reason) = &invocation.reply.wait_reason {
            output::warning(format_args!("waiting for memory. {reason}"));
        }
        let json =
            output::pretty(if self.result && is_finished { invocation.result() } else { &invocation.reply.text });
        let exit_code = match invocation.outcome {
            Outcome::Failed => Some(FAILED),
            Outcome::Pending if blocking => Some(UNFINISHED),
            Outcome::Succeeded | Outcome::Pending => None,
        };

        let Some(exit_code) = exit_code else {
            if !target.json && !self.result {
                output::ok(format_args!("invoked {} with id {}", bold(&name), bold(id)))?;
            }
            return if target.json || blocking { output::line(&json) } else { Ok(()) };
        };
        let (name, id) = (clean(&name), clean(id));
        if target.json {
            // The action's failure decides the exit code, even if stdout is closed.
            let _ = output::line(&json);
        } else if !is_finished {
            output::stderr_line(&format!("ok: invoked {name}, but the request has not yet finished, with id {id}"));
        } else if self.result {
            output::stderr_line(&json);
        } else {
            output::stderr_line(&format!("ok: invoked {name} with id {id}\n{json}"));
        }
        if !target.json
            && let Ok(record) = invocation.reply.json()
        {
            steps::report_failure(&target.client, &record);
        }
        Err(Error::Reported(exit_code))
    }

    /// `None` for a call that starts now.
    fn delayed_route(&self) -> Result<Option<Route>, Error> {
        let (parameter, value): (&str, String) = match (self.delay, self.at) {
            (Some(ms), _) => ("delay", format!("{ms}ms")),
            // The host would start it at once. A repeat with a key must reach the host, however late it is.
            (None, Some(unix_ms)) if unix_ms < time::ago(0) && self.idempotency.key.is_none() => {
                return Err(Error::Usage(format!("--at ({}) is in the past", time::with_zone(unix_ms))));
            }
            (None, Some(unix_ms)) => ("at", unix_ms.to_string()),
            (None, None) if self.delay_key.is_some() => {
                return Err(Error::Usage("--delay-key needs --delay or --at".to_owned()));
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(delayed::route_of(&Name::parse(&self.name)?).query(parameter, value)))
    }
}

/// OpenWhisk would ignore the key.
fn require_ordering_keys(client: &Client) -> Result<(), Error> {
    if !client.supports_ordering()? {
        return Err(Error::Failed(oldest_host::needed_for("--ordering-key")));
    }
    Ok(())
}

fn parse_delay(text: &str) -> Result<u64, String> {
    let ms = time::parse_duration(text).map_err(|error| error.to_string())?;
    if ms <= MAX_DELAY_MS { Ok(ms) } else { Err("a call can be delayed by at most 366d".to_owned()) }
}

/// A header can carry neither control characters nor spaces at its ends.
fn parse_ordering_key(key: &str) -> Result<String, String> {
    let fits_header = key.trim_matches(' ') == key && !key.contains(char::is_control);
    if !fits_header || !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(format!("expected 1 to {MAX_KEY_BYTES} bytes, without control characters or spaces at either end"));
    }
    Ok(key.to_owned())
}
