//! `whisp action map` and `whisp map rerun`: the commands that start a run, and then follow it.

use protocol::RawJson;
use whisp_public_api::bodies::maps::{MapRerun, NewMap};

use super::{
    Selected,
    api::{Limits, Maps},
    inputs::{InputFile, Spool},
    interrupt::Interrupt,
    results::{self, Line, Selection},
    status::Status,
    unable,
};
use crate::{
    ApiError, Collection, Connection, Error, Name,
    commands::{
        entity::Target,
        values::{Assignments, Parameters, parse_idempotency_key},
    },
    output,
    progress::Progress,
};

#[derive(Debug, clap::Args)]
pub struct Start {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    file: InputFile,
    #[command(flatten)]
    options: RunOptions,
    /// If a map was already created with this key, continue with it instead of starting another
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    idempotency_key: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Rerun {
    #[command(flatten)]
    options: RunOptions,
    #[command(flatten)]
    map: Selected,
}

/// The flags that each run can set anew.
#[derive(Debug, clap::Args)]
struct RunOptions {
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    /// Give each call up to N inputs as {"items": [...]}; it returns as many in {"results": [...]}
    #[arg(long, value_name = "N", value_parser = parse_positive)]
    batch: Option<u32>,
    /// Invoke this action once at the end, unless more inputs have failed than --max-failures allows
    #[arg(long, value_name = "ACTION")]
    then: Option<String>,
    /// Run at most N calls at once
    #[arg(long, value_name = "N", value_parser = parse_positive)]
    parallel: Option<u32>,
    /// Repeat a failed call up to N times
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Stop the map when more than N inputs have failed
    #[arg(long, value_name = "N")]
    max_failures: Option<u32>,
    /// Print the map's ID instead of waiting for its results
    #[arg(long)]
    detach: bool,
    /// Print each result as soon as it exists, with its index and status
    #[arg(long, conflicts_with = "detach")]
    unordered: bool,
}

impl RunOptions {
    fn settings(&self) -> Result<MapRerun, Error> {
        let Self { batch, parallel, retries, max_failures, .. } = *self;
        let then = self.then.as_deref().map(Name::parse).transpose()?.map(|name| name.to_string());
        let values = self.parameters.read()?;
        let json = serde_json::value::to_raw_value(&values).map_err(|error| Error::Failed(error.to_string()))?;
        let parameters = (!values.is_empty()).then(|| RawJson::from(&*json));
        Ok(MapRerun { run: None, parameters, parallel, retries, max_failures, batch, then })
    }
}

impl Start {
    pub fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let MapRerun { parameters, parallel, retries, max_failures, batch, then, .. } = self.options.settings()?;
        let action = target.name.to_string();
        let definition = NewMap { action, inputs: None, parameters, parallel, retries, max_failures, batch, then };
        let maps = Maps::with_idempotency_key(target.client.clone(), self.idempotency_key.clone());
        let limits = maps.limits().map_err(target.unable("map"))?;
        let interrupt = Interrupt::listen()?;
        let inputs = self.file.check(limits_beside(definition.parameters.as_ref(), limits)?)?;
        let total = inputs.count();

        let id = maps.create(&definition).map_err(target.unable("map"))?.id.clone();
        interrupt.advise(&format!("the upload is incomplete; `whisp map delete {id}` discards it"));
        if let Err(error) = upload(&maps, &id, inputs) {
            // With the user's key, the map may be that of an earlier command.
            if self.idempotency_key.is_none() && maps.delete(&id).is_err() {
                output::warning(format_args!("the upload is incomplete; `whisp map delete {id}` discards it"));
            }
            return Err(self.blame_key(&id, error).context("Unable to upload the inputs"));
        }

        interrupt.advise(&may_have_started(&id));
        let status = maps.start(&id, total).map_err(|error| unable("start", &id)(self.blame_key(&id, error)))?;
        if self.options.detach {
            return print_detached(&status, &self.connection);
        }
        output::stderr_line(&output::advice(format_args!("started map {id} with {}", output::counted(total, "input"))));
        results::write(&maps, &id, Selection::all(self.options.unordered), Line::of(&self.connection), &interrupt)
    }

    /// With the user's key, a conflict means that an earlier command has given the map `id` other inputs.
    fn blame_key(&self, id: &str, mut error: Error) -> Error {
        if let (Error::Api(error @ ApiError { status: 409, .. }), Some(_)) = (&mut error, &self.idempotency_key) {
            error.hint =
                Some(format!("--idempotency-key has selected the earlier map {id}; use another key for other inputs"));
        }
        error
    }
}

impl Rerun {
    pub(super) fn run(self) -> Result<(), Error> {
        let Selected { id, connection } = &self.map;
        let (maps, settings) = (Maps::new(connection.client()?), self.options.settings()?);
        let previous = maps.status(id).map_err(unable("rerun", id))?;
        let interrupt = Interrupt::listen()?;
        interrupt.advise(&may_have_started(id));
        let next = MapRerun { run: Some(previous.run.saturating_add(1)), ..settings };
        let status = maps.rerun(id, &next).map_err(unable("rerun", id))?;
        if self.options.detach {
            return print_detached(&status, connection);
        }
        let repeated = match previous.total.saturating_sub(previous.succeeded) {
            0 => "the reducer".to_owned(),
            inputs => output::counted(inputs, "input"),
        };
        output::stderr_line(&format!("rerunning {repeated} of map {id}"));
        results::write(&maps, id, Selection::all(self.options.unordered), Line::of(connection), &interrupt)
    }
}

/// The limits for inputs that share their calls with `parameters`.
fn limits_beside(parameters: Option<&RawJson>, limits: Limits) -> Result<Limits, Error> {
    let (shared, max) = (parameters.map_or(0, |json| json.as_str().len()), limits.max_input_bytes);
    if shared > max {
        return Err(Error::Usage(format!("The parameters have {shared} bytes, and a call can have {max}")));
    }
    Ok(Limits { parameter_bytes: shared, ..limits })
}

fn upload(maps: &Maps, id: &str, inputs: Spool) -> Result<(), Error> {
    let progress = Progress::items("uploading the inputs", inputs.count(), true);
    inputs.for_each_chunk(|from, chunk| {
        progress.set_position(from);
        maps.upload(id, from, chunk)
    })
}

fn may_have_started(id: &str) -> String {
    format!("the map may be running; see `whisp map status {id}`")
}

fn print_detached(status: &Status, connection: &Connection) -> Result<(), Error> {
    let printed = if connection.json { output::json(status) } else { output::line(&output::clean(&status.id)) };
    printed.map_err(|error| Error::Failed(format!("Map {} has started: {error}", status.id)))
}

fn parse_positive(text: &str) -> Result<u32, &'static str> {
    text.parse().ok().filter(|count| *count > 0).ok_or("expected a whole number of at least 1")
}
