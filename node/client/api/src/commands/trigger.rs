//! `whisp trigger`. The host knows nothing about feeds: the client invokes the action in the `feed` annotation.

use std::io::{self, IsTerminal};

use protocol::annotations::FEED;
use serde_json::{Value, json, value::RawValue};
use whisp_public_api::settings::{Annotated, PROTECT_PARAMETERS};

use super::{
    activation::fire::warn_of_refusals,
    entity::{Definition, Entity, Target, Write},
    listing::List,
    property::program,
    suggest, summary,
    table::is_interactive,
    update::{self, Removals},
    values::{self, Annotations, Assignments, IdempotencyKey, Parameters, Values, pairs, raw},
};
use crate::{
    Collection, Connection, Error, Invocation, Lifecycle, Name, alarms,
    dependents::Safeguard,
    output::{self, bold},
    platform, protection,
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a trigger, optionally with a feed that fires it
    #[command(
        after_help = "Example:\n  whisp trigger create hourly --feed /whisk.system/alarms/alarm -p cron '0 * * * *'"
    )]
    Create {
        #[command(flatten)]
        put: Put,
        /// Feed action, such as /whisk.system/alarms/alarm; --param then configures the feed
        #[arg(short, long, value_name = "ACTION")]
        feed: Option<String>,
    },
    /// Change a trigger or its feed, or create the trigger if it does not exist
    Update {
        #[command(flatten)]
        put: Put,
        #[command(flatten)]
        removals: Removals,
        /// Remove an annotation
        #[arg(long, value_name = "KEY")]
        del_annotation: Vec<String>,
    },
    /// Fire a trigger
    Fire {
        #[command(flatten)]
        trigger: Trigger,
        #[command(flatten)]
        parameters: Assignments<Parameters>,
        #[command(flatten)]
        idempotency: IdempotencyKey,
    },
    /// Show a trigger, or the state of its feed
    Get {
        #[command(flatten)]
        trigger: Trigger,
        /// Print only this field, such as rules or parameters
        field: Option<String>,
        /// Print the description and parameters; * marks a bound parameter
        #[arg(short, long)]
        summary: bool,
    },
    /// Delete a trigger and stop its feed
    Delete {
        #[command(flatten)]
        trigger: Trigger,
        #[command(flatten)]
        safeguard: Safeguard,
    },
    /// List the triggers of a namespace
    List(List),
}

#[derive(Debug, clap::Args)]
pub struct Trigger {
    /// The trigger, as [/NAMESPACE/]NAME
    name: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Put {
    #[command(flatten)]
    trigger: Trigger,
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    #[command(flatten)]
    annotations: Assignments<Annotations>,
    /// Set a parameter of the feed; cannot be combined with --param
    #[arg(short = 'F', long, num_args = 2, value_names = ["KEY", "VALUE"], allow_hyphen_values = true)]
    feed_param: Vec<String>,
    /// Set a parameter of the trigger itself; cannot be combined with --param
    #[arg(short = 'T', long, num_args = 2, value_names = ["KEY", "VALUE"], allow_hyphen_values = true)]
    trigger_param: Vec<String>,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create { put, feed } => {
            let feed = feed.filter(|feed| !feed.is_empty()).map(|feed| Name::parse(&feed)).transpose()?;
            put.create(&put.trigger.target()?, feed.as_ref())
        }
        Command::Update { put, removals, del_annotation } => put.update(&removals, del_annotation),
        Command::Fire { trigger, parameters, idempotency } => {
            let mut target = trigger.target()?;
            target.client = target.client.with_idempotency_key(idempotency.key);
            fire(&target, &parameters.read()?)
        }
        Command::Get { trigger, field, summary } => {
            let target = trigger.target()?;
            if summary && !target.json {
                let trigger: Entity = target.get()?.json()?;
                return summary::print("trigger", &trigger.full_name(), &trigger);
            }
            get(&target, field.as_deref())
        }
        Command::Delete { trigger, safeguard } => delete(&trigger.target()?, safeguard),
        Command::List(list) => list.run(Collection::Triggers),
    }
}

impl Trigger {
    fn target(&self) -> Result<Target, Error> {
        Target::new(&self.connection, Collection::Triggers, &self.name)
    }
}

impl Put {
    /// The trigger's definition, and the parameters of its `feed`.
    fn split(&self, feed: Option<&Name>) -> Result<(Definition, Values), Error> {
        let conflict = |message: &str| Err(Error::Conflict(message.to_owned()));
        let (own, for_feed) = match (self.parameters.is_empty(), feed) {
            (false, _) if !self.feed_param.is_empty() || !self.trigger_param.is_empty() => {
                return conflict("Cannot combine --feed-param or --trigger-param with --param or --param-file");
            }
            (true, None) if !self.feed_param.is_empty() => {
                return conflict("A trigger without a feed cannot have feed parameters");
            }
            (true, _) => (values::parse_words(&self.trigger_param)?, values::parse_words(&self.feed_param)?),
            (false, None) => (self.parameters.read()?, Values::new()),
            (false, Some(_)) => (Values::new(), self.parameters.read()?),
        };
        Ok((Definition { parameters: update::given(pairs(own)), ..Definition::default() }, for_feed))
    }

    fn create(&self, target: &Target, feed: Option<&Name>) -> Result<(), Error> {
        let (definition, for_feed) = self.split(feed)?;
        if let Some(refusal) = feed.and_then(|feed| month_refusal(feed, &for_feed)) {
            return Err(Error::Usage(refusal));
        }
        let annotations = with_feed(self.annotations.read_for(Annotated::Trigger)?, feed);
        let is_webhook = feed.is_some_and(|feed| protection::suits_feed(&feed.to_string()));
        let annotations = with_protection(annotations, is_webhook.then_some(true));
        let reply = target.put(Write::Create, &definition.with_annotations(annotations))?;
        if let Some(feed) = feed {
            let invocation = target.client.feed(feed, &target.name, Lifecycle::Create, &for_feed).map_err(|error| {
                roll_back(target, feed, &error);
                let error = suggest::explain_feed(error, &target.client, feed);
                target.unable("create")(error.context(format!("feed {feed}")))
            })?;
            if !target.json {
                output::ok(format_args!(
                    "invoked {} with id {}",
                    bold(&feed.to_string()),
                    bold(&invocation.activation_id)
                ))?;
                print_record(&invocation)?;
            }
            print_notes(target, &invocation)?;
        }
        target.done("create", &reply)
    }

    fn update(&self, removals: &Removals, del_annotations: Vec<String>) -> Result<(), Error> {
        let target = self.trigger.target()?;
        let Some(stored) = target.find()? else {
            return self.create(&target, None).inspect(|()| target.warn_of_creation());
        };
        let feed = running_feed(&target, &stored)?;
        let (mut definition, for_feed) = self.split(feed.as_ref())?;
        if let Some(feed) = &feed {
            check_removals(&stored, removals, &del_annotations, &for_feed)?;
            if let Some(refusal) = month_refusal(feed, &for_feed)
                && !has_dialect(&target, feed)?
            {
                return Err(Error::Usage(refusal));
            }
        }
        let annotations = self.annotations.read_for(Annotated::Trigger)?;
        if !annotations.is_empty() {
            // `wsk` replaces all annotations, and a trigger without this one could not stop its feed.
            let annotations = with_feed(annotations, feed_of(&stored).as_ref());
            let is_deleted = del_annotations.iter().any(|key| key == PROTECT_PARAMETERS.name);
            let protects = stored.annotation(PROTECT_PARAMETERS.name).filter(|_| !is_deleted && platform::is_wsk());
            definition = definition.with_annotations(with_protection(annotations, protects));
        }
        definition.del_annotations = del_annotations;
        removals.check(&target, &definition)?;
        let changes_trigger = definition.parameters.is_some()
            || definition.annotations.is_some()
            || !removals.is_empty()
            || !definition.del_annotations.is_empty();
        // The feed goes first because it is the likelier to refuse, and then nothing has changed.
        let invocation = feed
            .filter(|_| !for_feed.is_empty() || !changes_trigger)
            .map(|feed| target.client.feed(&feed, &target.name, Lifecycle::Update, &for_feed))
            .transpose()
            .map_err(target.unable("update"))?;
        let reply = if changes_trigger || invocation.is_none() {
            removals.put(&target, Write::Update, definition)?
        } else {
            target.get()?
        };
        invocation.map_or(Ok(()), |invocation| report(&target, &invocation))?;
        target.done("update", &reply)
    }
}

/// Refuses the removals that are meant for the feed of the `stored` trigger, which they would not reach, or that detach it.
fn check_removals(
    stored: &Entity,
    removals: &Removals,
    annotations: &[String],
    for_feed: &Values,
) -> Result<(), Error> {
    let is_own = |key: &String| stored.parameters.iter().any(|own| own.key == *key);
    let cause = if !removals.unset_param.iter().all(is_own) || removals.replace_params && !for_feed.is_empty() {
        "--unset-param and --replace-params remove only the trigger's own parameters; to remove one of its feed"
    } else if annotations.iter().any(|key| key == FEED) {
        "the trigger needs the annotation `feed` to stop its feed; to remove the feed"
    } else {
        return Ok(());
    };
    Err(Error::Usage(format!("{cause}, delete the trigger and create it again")))
}

fn month_refusal(feed: &Name, inputs: &Values) -> Option<String> {
    let cron = inputs.get("cron").filter(|_| !inputs.contains_key(alarms::DIALECT))?;
    alarms::month_refusal(feed, &serde_json::from_str(cron.get()).ok()?)
}

fn has_dialect(target: &Target, alarm: &Name) -> Result<bool, Error> {
    let read =
        target.client.feed(alarm, &target.name, Lifecycle::Read, &Values::new()).map_err(target.unable("update"))?;
    Ok(serde_json::from_str::<Value>(read.result()).is_ok_and(|it| it["config"][alarms::DIALECT].is_string()))
}

fn with_feed(mut annotations: Values, feed: Option<&Name>) -> Values {
    annotations.extend(feed.map(|feed| (FEED.to_owned(), raw(feed.to_string()))));
    annotations
}

/// Sets `protect-parameters` to `default`, unless it is among the given `annotations`.
fn with_protection(mut annotations: Values, default: Option<bool>) -> Values {
    if let Some(protects) = default {
        annotations.entry(PROTECT_PARAMETERS.name.to_owned()).or_insert_with(|| raw(protects));
    }
    annotations
}

fn feed_of(trigger: &Entity) -> Option<Name> {
    Name::parse(&trigger.annotation::<String>(FEED)?).ok()
}

/// The feed in the annotation, or else the built-in one that the host runs for the trigger.
fn running_feed(target: &Target, trigger: &Entity) -> Result<Option<Name>, Error> {
    feed_of(trigger).map_or_else(|| target.client.builtin_feed_of(&target.name), |feed| Ok(Some(feed)))
}

/// Removes a new trigger whose feed failed with `error`.
fn roll_back(target: &Target, feed: &Name, error: &Error) {
    // Unless the host refused the invocation, the feed may have started. If it has not, DELETE fails harmlessly.
    if !matches!(error.status(), Some(400..500)) {
        let _ = target.client.feed(feed, &target.name, Lifecycle::Delete, &Values::new());
    }
    if let Err(error) = target.client.delete(&target.name.route(Collection::Triggers)) {
        output::warning(format_args!("trigger '{}' remains without a feed: {error}", target.name.relative()));
    }
}

fn fire(target: &Target, parameters: &Values) -> Result<(), Error> {
    let reply =
        target.client.post(&target.name.route(Collection::Triggers), parameters).map_err(target.unable("fire"))?;
    let fired: serde_json::Value = if reply.status == 204 {
        output::warning("the trigger has no active rule, so nothing runs");
        json!({ "activationId": null })
    } else {
        reply.json()?
    };
    if target.json {
        return output::json(&fired);
    }
    let name = bold(&target.name.to_string());
    match fired["activationId"].as_str() {
        None if program() != "wsk" => output::ok(format_args!("triggered {name}")),
        id => {
            output::ok(format_args!("triggered {name} with id {}", bold(id.unwrap_or_default())))?;
            id.into_iter().for_each(|id| warn_of_refusals(&target.client, id));
            Ok(())
        }
    }
}

fn get(target: &Target, field: Option<&str>) -> Result<(), Error> {
    let (field, reply) = (target.field(field)?, target.get()?);
    if field.is_some() {
        return target.show(&reply, field);
    }
    // A feed that the host cannot list is no reason to withhold the trigger.
    let feed = running_feed(target, &reply.json()?)
        .inspect_err(|error| output::warning(format_args!("unable to look for a feed: {error}")));
    let Ok(Some(feed)) = feed else { return target.show(&reply, None) };
    match target.client.feed(&feed, &target.name, Lifecycle::Read, &Values::new()) {
        Ok(invocation) if target.json => {
            let mut members: Values = reply.json()?;
            members.extend(RawValue::from_string(invocation.result().to_owned()).map(|state| (FEED.to_owned(), state)));
            output::json(&members)?;
            print_notes(target, &invocation)
        }
        Ok(invocation) => report(target, &invocation),
        // Many feeds do not implement READ, and scripts use `get` to test whether a trigger exists.
        Err(error) => {
            output::warning(format_args!("unable to read feed {feed}: {error}"));
            target.show(&reply, None)
        }
    }
}

fn delete(target: &Target, safeguard: Safeguard) -> Result<(), Error> {
    let stored: Entity = target.get()?.json()?;
    if !target.permits_deletion(safeguard)? {
        return Ok(());
    }
    let mut stopped = None;
    if let Some(feed) = feed_of(&stored) {
        match target.client.feed(&feed, &target.name, Lifecycle::Delete, &Values::new()) {
            Ok(invocation) => stopped = Some(invocation),
            // The feed action did not get to answer, and only the trigger says which feed is still running.
            Err(error) if matches!(error.status(), None | Some(429 | 500 | 503 | 504)) => {
                return Err(target.unable("delete")(error.context(format!("feed {feed}"))));
            }
            // A broken or missing feed action must not make its trigger undeletable.
            Err(error) => output::warning(format_args!("unable to stop feed {feed}: {error}")),
        }
    }
    let reply = target.client.delete(&target.name.route(Collection::Triggers)).map_err(target.unable("delete"))?;
    stopped.map_or(Ok(()), |invocation| report(target, &invocation))?;
    target.done("delete", &reply)
}

fn report(target: &Target, invocation: &Invocation) -> Result<(), Error> {
    if !target.json {
        print_record(invocation)?;
    }
    print_notes(target, invocation)
}

/// Repeats what a reader must not miss in a feed's result: warnings, a pause, gaps, a webhook's URL and the next fires.
fn print_notes(target: &Target, invocation: &Invocation) -> Result<(), Error> {
    let result: Value = serde_json::from_str(invocation.result()).unwrap_or_default();
    let texts = |name: &str| result[name].as_array().into_iter().flatten().filter_map(Value::as_str);
    texts("warnings").for_each(output::warning);
    if let Some(reason) = result["status"]["pauseReason"].as_str() {
        output::warning(format_args!("the feed is paused: {reason}"));
    }
    let (gaps, last) = (&result["status"]["gaps"], &result["status"]["lastGap"]);
    if let Some((date, message)) = last["date"].as_str().zip(last["message"].as_str()) {
        output::warning(format_args!("the feed has missed events (gaps: {gaps}), last at {date}: {message}"));
    }
    // Scripts parse the output of `get` as JSON, and its URL is the one in `config`.
    let url = result["url"].as_str().or(result["config"]["url"].as_str().filter(|_| io::stdout().is_terminal()));
    if let Some(url) = url.filter(|url| url.contains(Invocation::WEBHOOK_PATH) && !target.json) {
        output::line(&output::clean(&format!("webhook URL: {url}")))?;
        if let Some(signature) = invocation.webhook_signature() {
            output::line(&output::clean(&format!("the webhook is {signature}")))?;
        }
    }
    let fires: Vec<&str> = texts("nextFires").collect();
    if fires.is_empty() || target.json {
        return Ok(());
    }
    output::line(&output::clean(&format!("next fires: {}", fires.join(", "))))
}

/// A person needs only the feed's result.
fn print_record(invocation: &Invocation) -> Result<(), Error> {
    match invocation.result() {
        _ if !is_interactive() => output::line(&output::pretty(&invocation.reply.text)),
        "{}" => Ok(()),
        result => output::line(&output::pretty(result)),
    }
}
