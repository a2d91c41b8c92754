//! Logging: output, format, and the transaction ID that correlates the lines of a request.
//!
//! Messages are constant text with fields. Parameters, results and keys are never logged. A node writes its lines
//! through the queue in `stderr`, so that logging never blocks.

mod log_queue;
pub mod stderr;

use std::{
    fmt,
    io::IsTerminal,
    sync::atomic::{AtomicBool, Ordering},
};

use protocol::{TransactionId, call::TraceOrigin, trace::TraceContext};
use serde::Deserialize;
use tokio::task::futures::TaskLocalFuture;
use tracing::{
    Event, Level, Metadata, Subscriber,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};
use tracing_subscriber::{
    EnvFilter, Layer,
    fmt::{
        FmtContext, FormatEvent, FormatFields, MakeWriter,
        format::{JsonFields, Writer},
    },
    layer::{Context, SubscriberExt},
    registry::LookupSpan,
    util::SubscriberInitExt,
};

/// Environment variable that chooses what is logged, such as `debug` or `info,node::containers=trace`.
pub const FILTER_VARIABLE: &str = "WHISP_LOG";
/// Silences noise: openraft logs every election at `info`, and actix logs malformed requests as errors.
const DEFAULT_FILTER: &str = "info,openraft=error,actix_server=warn,actix_http::h1=off";
/// The prefixes of this program's targets. A line's target is its module's path, unless it names another.
const OWN_TARGETS: [&str; 2] = ["node", "whisp_"];
/// The names in a filter that stand for several crates.
const ALIASES: [(&str, [&str; 2]); 2] =
    [("node", OWN_TARGETS), ("node::containers", ["whisp_containers", "whisp_sandbox"])];

/// These log an error for each call that reaches a stopped Raft group, and for each poll of a closed listener.
const NOISY_WHILE_STOPPING: [&str; 2] = ["openraft::raft::raft_inner", "actix_server::accept"];

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Leaves out, from now on, the errors with which libraries react to an orderly stop of the process.
pub fn expect_stop() {
    IS_STOPPING.store(true, Ordering::Release);
}

/// Log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// [`FILTER_VARIABLE`] is not a valid filter.
#[derive(Debug, thiserror::Error)]
#[error("{FILTER_VARIABLE}={value:?} is not a valid log filter: {reason}")]
pub struct FilterError {
    value: String,
    reason: String,
}

/// Sends logs, panics among them, to stderr from now on. Once per process; a second call changes nothing.
///
/// # Errors
/// [`FilterError`].
pub fn init(format: LogFormat) -> Result<(), FilterError> {
    install(format, std::io::stderr)
}

/// Like [`init`], but a thread that logs never waits for the reader. Call [`stderr::flush`] before the process ends.
pub fn init_queued(format: LogFormat) -> Result<(), FilterError> {
    install(format, || stderr::QueuedStderr)
}

fn install<W>(format: LogFormat, writer: W) -> Result<(), FilterError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter = filter(std::env::var(FILTER_VARIABLE).ok())?;
    let lines = lines(format, writer, std::io::stderr().is_terminal());
    let done = tracing_subscriber::registry().with(WithExtra(filter)).with(lines).try_init();
    if done.is_ok() {
        std::panic::set_hook(Box::new(|panic| {
            let backtrace = std::backtrace::Backtrace::capture();
            tracing::error!(%panic, %backtrace, "a thread panicked: please report this");
            // The hook cannot tell whether the panic will end the process.
            stderr::flush();
        }));
    }
    Ok(())
}

fn filter(value: Option<String>) -> Result<EnvFilter, FilterError> {
    let value = value.filter(|value| !value.trim().is_empty()).unwrap_or_else(|| DEFAULT_FILTER.to_owned());
    EnvFilter::try_new(with_targets(&value)).map_err(|error| FilterError { value, reason: error.to_string() })
}

/// Replaces each of the [`ALIASES`] among the `directives` of a filter with its targets.
fn with_targets(directives: &str) -> String {
    let expand = |directive: &str| {
        let (name, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        match ALIASES.iter().find(|(alias, _)| *alias == name.trim()) {
            Some((_, targets)) => targets.map(|target| format!("{target}{rest}")).join(","),
            None => directive.to_owned(),
        }
    };
    directives.split(',').map(expand).collect::<Vec<_>>().join(",")
}

/// The logging context of one request.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub id: TransactionId,
    /// What the work of the request inherits, if tracing is on.
    pub trace: Option<TraceContext>,
    pub origin: TraceOrigin,
    /// `X-OW-EXTRA-LOGGING: on`: lines at `debug` are logged, too.
    pub extra_logging: bool,
}

tokio::task_local! {
    // A span would be created, formatted and closed for every request, although few requests log. A task-local is read
    // only when a line is written or a `debug` event is filtered.
    static TRANSACTION: Option<Transaction>;
}

/// Tags the log lines of `future` with `transaction`. Spawned tasks need [`in_this_transaction`].
pub fn in_transaction<F: Future>(transaction: Transaction, future: F) -> TaskLocalFuture<Option<Transaction>, F> {
    TRANSACTION.scope(Some(transaction), future)
}

/// Propagates the current transaction to `future`, for spawning it as a task.
pub fn in_this_transaction<F: Future>(future: F) -> TaskLocalFuture<Option<Transaction>, F> {
    TRANSACTION.scope(this_transaction(), future)
}

/// The trace context of the current transaction.
pub fn current_trace() -> Option<TraceContext> {
    TRANSACTION.try_with(|this| this.as_ref()?.trace).ok().flatten()
}

/// The origin of the current transaction's trace.
pub fn current_origin() -> Option<TraceOrigin> {
    TRANSACTION.try_with(|this| Some(this.as_ref()?.origin.clone())).ok().flatten()
}

fn this_transaction() -> Option<Transaction> {
    // `try_with` fails outside a transaction scope.
    TRANSACTION.try_with(Clone::clone).ok().flatten()
}

/// An [`EnvFilter`] that also passes Whisp's `debug` events in transactions with extra logging.
///
/// Source: apache/openwhisk `Logging.scala`, `debug`.
struct WithExtra(EnvFilter);

impl WithExtra {
    fn may_be_extra(metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::DEBUG && OWN_TARGETS.iter().any(|own| metadata.target().starts_with(own))
    }
}

impl<S: Subscriber> Layer<S> for WithExtra {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let interest = Layer::<S>::register_callsite(&self.0, metadata);
        // `sometimes` makes tracing call `enabled` for each event.
        if interest.is_never() && Self::may_be_extra(metadata) { Interest::sometimes() } else { interest }
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, S>) -> bool {
        let extra = || TRANSACTION.try_with(|this| this.as_ref().is_some_and(|this| this.extra_logging)) == Ok(true);
        Layer::<S>::enabled(&self.0, metadata, context) || (Self::may_be_extra(metadata) && extra())
    }

    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        !(IS_STOPPING.load(Ordering::Acquire) && NOISY_WHILE_STOPPING.contains(&event.metadata().target()))
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Layer::<S>::max_level_hint(&self.0).map(|hint| hint.max(LevelFilter::DEBUG))
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        self.0.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        Layer::<S>::on_record(&self.0, id, values, context);
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        self.0.on_enter(id, context);
    }

    fn on_exit(&self, id: &Id, context: Context<'_, S>) {
        self.0.on_exit(id, context);
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        Layer::<S>::on_close(&self.0, id, context);
    }
}

/// Builds the formatting layer.
fn lines<S, W>(format: LogFormat, writer: W, colours: bool) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(writer);
    let text = tracing_subscriber::fmt::format();
    match format {
        LogFormat::Text => {
            let text = text.with_ansi(colours);
            layer.with_ansi(colours).event_format(Lines { one: text, name: name_in_text }).boxed()
        }
        LogFormat::Json => {
            let json = text.json().flatten_event(true).with_span_list(false);
            layer.fmt_fields(JsonFields::new()).event_format(Lines { one: json, name: name_in_json }).boxed()
        }
    }
}

/// Formats an event with `one` and appends the transaction ID, if any.
struct Lines<F> {
    one: F,
    /// Appends the ID to a line. The client can choose the ID, so it is quoted.
    name: fn(&str, &str) -> String,
}

fn name_in_text(line: &str, transaction: &str) -> String {
    format!("{line} transid={transaction:?}")
}

fn name_in_json(line: &str, transaction: &str) -> String {
    let object = line.strip_suffix('}').unwrap_or(line);
    format!("{object},\"transid\":{}}}", serde_json::Value::from(transaction))
}

impl<S, N, F> FormatEvent<S, N> for Lines<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let Some(transaction) = this_transaction() else {
            return self.one.format_event(context, writer, event);
        };
        let mut line = String::new();
        self.one.format_event(context, Writer::new(&mut line), event)?;
        writeln!(writer, "{}", (self.name)(line.trim_end_matches('\n'), &transaction.id.0))
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, sync::Arc};

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Buffer(Arc<Mutex<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn transaction(extra_logging: bool) -> Transaction {
        Transaction { id: TransactionId("t\"1".into()), trace: None, origin: TraceOrigin::default(), extra_logging }
    }

    #[test]
    fn extra_logging_adds_what_is_said_at_debug_in_its_transaction_and_nowhere_else() {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let filter = WithExtra(filter(None).unwrap());
        let subscriber =
            tracing_subscriber::registry().with(filter).with(lines(LogFormat::Text, move || writer.clone(), false));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let speak = |number: u8| async move {
            tracing::debug!(number, "at debug");
            tracing::trace!(number, "at trace");
            tracing::event!(target: "openraft", Level::DEBUG, number, "of another");
            tracing::info!(number, "at info");
        };
        tracing::subscriber::with_default(subscriber, || {
            runtime.block_on(speak(1));
            runtime.block_on(in_transaction(transaction(false), speak(2)));
            runtime.block_on(in_transaction(transaction(true), async move {
                speak(3).await;
                tokio::spawn(in_this_transaction(speak(4))).await.unwrap();
            }));
            runtime.block_on(speak(5));
        });
        let text = String::from_utf8(buffer.0.lock().clone()).unwrap();
        let found: Vec<&str> =
            text.lines().filter_map(|line| line.split_once(" at ")?.1.split(" transid").next()).collect();
        assert_eq!(
            found,
            [
                "info number=1",
                "info number=2",
                "debug number=3",
                "info number=3",
                "debug number=4",
                "info number=4",
                "info number=5"
            ],
            "{text}"
        );
        assert!(!text.contains("of another"), "{text}");
    }

    #[test]
    fn only_the_expected_errors_of_a_stop_are_left_out() {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let lines = lines(LogFormat::Text, move || writer.clone(), false);
        let subscriber = tracing_subscriber::registry().with(WithExtra(filter(None).unwrap())).with(lines);
        tracing::subscriber::with_default(subscriber, || {
            tracing::event!(target: "actix_server::accept", Level::ERROR, "kept");
            expect_stop();
            tracing::event!(target: "actix_server::accept", Level::ERROR, "noise");
            tracing::event!(target: "openraft::raft::raft_inner", Level::ERROR, "noise");
            tracing::event!(target: "openraft::core", Level::ERROR, "kept");
        });
        let text = String::from_utf8(buffer.0.lock().clone()).unwrap();
        assert_eq!((text.matches("kept").count(), text.lines().count()), (2, 2), "{text}");
    }

    /// Three lines: without a transaction, in one, and in a task that goes on with it.
    fn logged(format: LogFormat) -> Vec<String> {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let subscriber = tracing_subscriber::registry().with(lines(format, move || writer.clone(), false));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        tracing::subscriber::with_default(subscriber, || {
            runtime.block_on(in_this_transaction(async { tracing::info!("nobody asked") }));
            runtime.block_on(in_transaction(transaction(false), async {
                tracing::warn!(activation_id = "a1", "it failed");
                let beside = async { tracing::warn!("it failed beside") };
                tokio::spawn(in_this_transaction(beside)).await.unwrap();
            }));
        });
        String::from_utf8(buffer.0.lock().clone()).unwrap().lines().map(str::to_owned).collect()
    }

    #[test]
    fn lines_of_a_transaction_name_it_in_json() {
        let lines: Vec<serde_json::Value> =
            logged(LogFormat::Json).iter().map(|line| serde_json::from_str(line).expect(line)).collect();
        let [outside, inside, beside] = &lines[..] else { panic!("{lines:?}") };
        assert_eq!((&outside["message"], outside.get("transid")), (&"nobody asked".into(), None));
        assert_eq!((&inside["level"], &inside["message"]), (&"WARN".into(), &"it failed".into()));
        assert_eq!((&inside["activation_id"], &inside["transid"]), (&"a1".into(), &"t\"1".into()));
        assert_eq!((&beside["message"], &beside["transid"]), (&"it failed beside".into(), &"t\"1".into()));
    }

    #[test]
    fn lines_of_a_transaction_name_it_in_text() {
        let lines = logged(LogFormat::Text);
        let [outside, inside, beside] = &lines[..] else { panic!("{lines:?}") };
        assert!(outside.ends_with(" nobody asked"), "{outside}");
        assert!(inside.ends_with(r#" it failed activation_id="a1" transid="t\"1""#), "{inside}");
        assert!(beside.ends_with(r#" it failed beside transid="t\"1""#), "{beside}");
    }

    #[test]
    fn the_filters_of_the_manual_select_their_lines() {
        let selected = |value: &str| {
            let buffer = Buffer::default();
            let writer = buffer.clone();
            let lines = lines(LogFormat::Text, move || writer.clone(), false);
            let subscriber = tracing_subscriber::registry().with(filter(Some(value.into())).unwrap()).with(lines);
            tracing::subscriber::with_default(subscriber, || {
                tracing::trace!(target: "whisp_containers::pool", "pool");
                tracing::trace!(target: "whisp_sandbox::cgroup", "cgroup");
                tracing::info!(target: "node::audit", "audit");
                tracing::debug!("own");
                tracing::debug!(target: "openraft", "library");
            });
            let text = String::from_utf8(buffer.0.lock().clone()).unwrap();
            text.lines().filter_map(|line| line.rsplit(' ').next()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(selected("info,node::containers=trace"), "pool cgroup audit");
        assert_eq!(selected("warn,node::audit=info"), "audit");
        assert_eq!(selected("node=debug"), "audit own");
    }

    #[test]
    fn the_filter_is_the_variable_or_the_default() {
        assert_eq!(filter(None).unwrap().to_string().len(), DEFAULT_FILTER.len());
        assert_eq!(filter(Some(" ".into())).unwrap().to_string().len(), DEFAULT_FILTER.len());
        assert_eq!(filter(Some("debug".into())).unwrap().to_string(), "debug");
        let error = filter(Some("node=loudly".into())).unwrap_err().to_string();
        assert!(error.starts_with("WHISP_LOG=\"node=loudly\" is not a valid log filter: "), "{error}");
    }
}
