//! `logs` and `app logs`: show, follow and search the output of activations and apps.
//!
//! `follower` and `window` find new records, `live` prints the lines that are not in records, and `search` finds text.

mod follower;
mod line;
mod live;
mod search;
mod stack_trace;
mod window;

use clap::builder::NonEmptyStringValueParser;

pub use self::follower::Follower;
pub use self::live::LiveLogs;
use self::{
    line::{Format, Selection, Source, explain},
    live::Start,
    search::Search,
    window::Range,
};
pub use super::activation::record::{Activation, Response};
use super::{
    activation::{exception, fire, name_filter, record::strip_prefix, steps, time},
    suggest,
    table::is_interactive,
};
use crate::{Client, Connection, DEFAULT_NAMESPACE, Error, Route, contexts::hints, output};

const DEFAULT_TAIL: u32 = 10;
/// Most activations that `--tail` can ask for. The rest of the window is reserved for following.
const MAX_TAIL: i64 = 10_000;
/// A smaller number is far more likely an age without its unit than a time before 1973.
const MIN_UNIX_MS: u64 = 100_000_000_000;
const SHOW_LIVE: &str = "show the output of apps and running activations";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Apps and long activations are shown while they run. With --json, each line is one whole activation record,
unless --live, --search or --source apps asks for single log lines.")]
pub struct Arguments {
    /// Only this action, app or trigger [default: the whole namespace]
    action: Option<String>,
    /// Only the output of calls, or only that of apps and of functions between their calls
    #[arg(long, value_enum)]
    source: Option<Source>,
    /// With --json, also print the lines of apps and of running activations
    #[arg(long, requires = "json", conflicts_with = "search")]
    live: bool,
    #[command(flatten)]
    options: Options,
}

/// The arguments of `app logs`.
#[derive(Debug, clap::Args)]
pub struct AppArguments {
    /// The app: [package/]name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Only this process: web, release, run, schedule, schedule.NAME, a type of worker, or one such as worker.2
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    process: Option<String>,
    /// Only this task
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    task: Option<String>,
    #[command(flatten)]
    options: Options,
}

/// The flags that `logs` and `app logs` share.
#[derive(Debug, clap::Args)]
struct Options {
    /// Keep printing new output, until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Begin with the newest N records or lines [default: 10], or find N lines [default: 100]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=MAX_TAIL))]
    tail: Option<u32>,
    /// Begin at this time: an age such as 10m, a local time such as "2030-01-31 12:00", or a time in RFC 3339
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<u64>,
    /// End at this time, written as for --since
    #[arg(long, visible_alias = "upto", value_name = "TIME", value_parser = parse_until, conflicts_with = "follow")]
    until: Option<u64>,
    /// Print only the lines that contain TEXT, in any letter case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new(), allow_hyphen_values = true, conflicts_with = "follow")]
    search: Option<String>,
    /// Continue a search where it stopped
    #[arg(long, requires = "search")]
    cursor: Option<String>,
    /// Print only what was written, without headings, timestamps and stream names
    #[arg(short = 'r', long, conflicts_with = "json")]
    strip: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: Arguments) -> Result<(), Error> {
    let Arguments { action, source, live: asks_for_live, options } = arguments;
    let period = options.period()?;
    let (client, name) = (options.connection.client()?, name_filter(action.as_deref())?);
    let selection = Selection { name: name.clone(), source, ..Selection::default() };
    if source == Some(Source::Apps) {
        return options.print_apps(&client, selection);
    }
    if let Some(text) = &options.search {
        return options.search(&client, selection, text);
    }
    let (name, limit) = (name.as_deref(), options.limit(window::CAPACITY));
    let (mut live, mut count) = (options.live_logs(selection), 0);
    // Without a name, the steps of a sequence are printed in their own right.
    let shows_steps = name.is_some() && options.format() == Format::Text;
    let show = |live: &mut LiveLogs, activation: &Activation| {
        live.print(activation)?;
        if shows_steps { steps::print_failure(&client, activation) } else { Ok(()) }
    };
    // The lines of apps are fetched first, and printed between the records in the order of time.
    let mut shows_live = asks_for_live || !options.connection.json;
    let mut of_live: Result<(), Error> =
        if shows_live { options.hold_first(&mut live, &client, period.clone()) } else { Ok(()) };
    let mut print = |activation: &Activation| {
        count += 1;
        if of_live.is_ok() {
            of_live = live.print_until(&client, activation.start);
        }
        show(&mut live, activation)
    };
    let mut follower = match options.since {
        Some(unix_ms) if options.until.is_none() => Some(Follower::since(name, unix_ms)),
        None if options.follow => Some(Follower::with_tail(&client, name, limit)?),
        _ => None,
    };
    match &mut follower {
        Some(follower) => follower.poll(&client, &mut print)?,
        None if options.since.is_some() => follower::visit_all(&client, name, &period, &mut print)?,
        None => follower::visit_newest(&client, name, &period, limit, &mut print)?,
    }

    match of_live.and_then(|()| live.print_until(&client, u64::MAX)) {
        Err(error) if error.is_not_found() && !asks_for_live => {
            shows_live = false;
            if options.follow {
                output::warning("this host shows the logs of an activation only when it ends");
            }
        }
        Err(error) => return Err(explain(error, SHOW_LIVE)),
        Ok(()) => {}
    }
    if let Some(name) = name.filter(|_| count + live.count == 0) {
        suggest::warn_of_filter(&client, name);
    }
    match follower.filter(|_| options.follow) {
        Some(mut follower) => follower::repeat(None, || {
            // The records do not wait for live lines that a host refuses.
            let polled = if shows_live { live.poll(&client) } else { Ok(()) };
            follower.poll(&client, |activation| show(&mut live, activation)).and(polled)
        }),
        None => options.report_if_none(count + live.count, "activations", name),
    }
}

impl AppArguments {
    /// Prints the app's output, which outlives the app.
    pub fn run(self) -> Result<(), Error> {
        let Self { name, process, task, options } = self;
        let (client, name) = (options.connection.client()?, name_filter(Some(&name))?);
        let app = name.as_deref().unwrap_or_default();
        if client
            .find(&Route::new(["namespaces", DEFAULT_NAMESPACE, "apps"].into_iter().chain(app.split('/'))))?
            .is_none()
        {
            let question = suggest::among(&client, "apps", app).as_deref().map(suggest::question);
            let advice = question.as_deref().unwrap_or("see `whisp app list`, or `whisp logs` for an action");
            output::warning(format_args!("no app is named '{app}'; {advice}"));
        }
        options.print_apps(&client, Selection { name, source: Some(Source::Apps), process, task })
    }
}

impl Options {
    fn format(&self) -> Format {
        match (self.connection.json, self.strip) {
            (true, _) => Format::Json,
            (false, true) => Format::Stripped,
            (false, false) => Format::Text,
        }
    }

    fn period(&self) -> Result<Range, Error> {
        if self.since.is_some() && self.tail.is_some() && self.search.is_none() {
            return Err(Error::Failed(
                "--since prints its whole period, so it takes --tail only with --search".to_owned(),
            ));
        }
        let (since, until) = (self.since.unwrap_or(0), self.until.unwrap_or(u64::MAX));
        if until < since {
            let (since, until) = (time::local(since), time::local(until));
            return Err(Error::Usage(format!("--until ({until}) is before --since ({since})")));
        }
        Ok(since..=until)
    }

    /// How many records or lines to begin with. `--since` asks for `all`.
    fn limit(&self, all: usize) -> usize {
        if self.since.is_some() { all } else { self.tail.unwrap_or(DEFAULT_TAIL) as usize }
    }

    /// Runs the command for a `selection` that has no records.
    fn print_apps(&self, client: &Client, selection: Selection) -> Result<(), Error> {
        if let Some(text) = &self.search {
            return self.search(client, selection, text);
        }
        if self.tail.is_some_and(|tail| tail > live::MAX_TAIL) {
            return Err(Error::Usage(format!("--tail shows at most {} lines; use --since for more", live::MAX_TAIL)));
        }
        let period = self.period()?;
        let mut live = self.live_logs(selection.clone());
        let held = self.hold_first(&mut live, client, period);
        held.and_then(|()| live.print_until(client, u64::MAX)).map_err(|error| explain(error, SHOW_LIVE))?;
        if self.follow {
            return follower::repeat(None, || live.poll(client));
        }
        self.report_if_none(live.count, "log lines", selection.name.as_deref())
    }

    /// Fetches the first of the lines that exist already and are not in records.
    fn hold_first(&self, live: &mut LiveLogs, client: &Client, period: Range) -> Result<(), Error> {
        match self.until {
            Some(_) => live.hold_period(client, period, self.limit(usize::MAX)),
            None => live.hold_page(client),
        }
    }

    fn live_logs(&self, selection: Selection) -> LiveLogs {
        let tail = self.tail.map_or(Start::WholeTail(DEFAULT_TAIL), |tail| Start::Tail(tail.min(live::MAX_TAIL)));
        LiveLogs::new(selection, self.since.map_or(tail, Start::Since), self.format())
    }

    fn search(&self, client: &Client, selection: Selection, text: &str) -> Result<(), Error> {
        let limit = self.tail.unwrap_or(search::DEFAULT_MATCHES) as usize;
        if limit == 0 {
            return Err(Error::Usage("--search finds no lines with --tail 0; give at least 1".to_owned()));
        }
        let (period, cursor) = (self.period()?, self.cursor.clone());
        Search { selection, text, period, limit, cursor }.run(client, self.format())
    }

    fn report_if_none(&self, count: usize, what: &str, name: Option<&str>) -> Result<(), Error> {
        if count == 0 {
            let of = name.map_or_else(String::new, |name| format!(" of '{}'", output::clean(name)));
            let place =
                hints::implicit_context().map(|context| format!(" in the context {context}")).unwrap_or_default();
            let advice = if self.until.is_some() { " in that period" } else { "; add --follow to wait for them" };
            output::stderr_line(&format!("No {what}{of} found{place}{advice}"));
        }
        Ok(())
    }
}

fn parse_since(text: &str) -> Result<u64, &'static str> {
    require_unit(text).and_then(time::parse_time)
}

pub(super) fn parse_until(text: &str) -> Result<u64, &'static str> {
    require_unit(text).and_then(time::parse_end)
}

fn require_unit(text: &str) -> Result<&str, &'static str> {
    match text.parse() {
        Ok(..MIN_UNIX_MS) => Err("an age needs a unit, as in 30s, 10m, 2h or 1d"),
        _ => Ok(text),
    }
}

/// Prints a heading with the outcome, the log lines, and the result if the activation failed.
///
/// # Errors
/// If stdout cannot be written.
pub fn print(activation: &Activation) -> Result<(), Error> {
    print_record(activation, written_lines(activation), Format::Text)
}

/// `lines`: those of its logs that are to be printed.
fn print_record(activation: &Activation, lines: &[String], format: Format) -> Result<(), Error> {
    let mut texts = lines.iter().map(|line| strip_prefix(line));
    match format {
        Format::Json => return print_json(activation),
        Format::Stripped => {
            fire::refusals(activation).iter().for_each(output::warning);
            return texts.try_for_each(|text| output::line(&output::stdout_log_text(text)));
        }
        Format::Text | Format::Development => {}
    }
    let Activation { activation_id: id, response, start, duration, .. } = activation;
    let outcome = match activation.kind() {
        None if activation.end == 0 => "fired".to_owned(),
        _ => format!("{} in {}", response.status, time::duration(*duration)),
    };
    let http = activation.http_status().filter(|_| is_interactive());
    let http = http.map(|status| format!(", HTTP {status}")).unwrap_or_default();
    output::line(&output::bold(&format!("{} {} {id} {outcome}{http}", time::local(*start), activation.path())))?;
    texts.try_for_each(print_indented)?;
    for reason in fire::refusals(activation) {
        if is_interactive() { print_indented(&reason)? } else { output::warning(reason) }
    }
    let trace = exception::lines(activation);
    // Whisp's launcher logs the trace itself.
    let is_logged = activation.logs.iter().any(|line| trace.get(1).is_some_and(|frame| frame == strip_prefix(line)));
    let message =
        trace.first().map(|line| line.trim_start_matches("An error has occurred: ")).filter(|it| !it.is_empty());
    let has_cause = activation.annotation(protocol::error_cause::ANNOTATION).is_some();
    let is_exception =
        is_logged || has_cause && message.is_some_and(|it| activation.logs.iter().any(|line| line.ends_with(it)));
    if is_exception && (is_interactive() || format == Format::Development) {
        return Ok(());
    }
    if trace.len() > 1 && is_interactive() && !is_logged {
        trace.iter().map(String::as_str).try_for_each(print_indented)?;
    } else if !response.success && response.result.is_some() {
        output::line(&format!("  result: {}", one_line(activation.result_json())))?;
    }
    Ok(())
}

/// The indentation keeps a log line from passing for a heading.
fn print_indented(text: &str) -> Result<(), Error> {
    output::line(&format!("  {}", output::stdout_log_text(text).replace('\n', "\n  ")))
}

pub(crate) fn print_json(activation: &Activation) -> Result<(), Error> {
    output::line(&one_line(&activation.json))
}

/// The logs of a sequence or trigger only list other activations, which are printed in their own right.
fn written_lines(activation: &Activation) -> &[String] {
    if activation.kind() == Some("sequence") || activation.end == 0 { &[] } else { &activation.logs }
}

/// JSON strings cannot span lines, so joining the lines of indented JSON changes no value.
fn one_line(json: &str) -> String {
    output::pretty(json).lines().map(str::trim_start).collect()
}
