//! `logs`: the logs of recent activations, and of new ones as they finish.

mod follower;
mod window;

pub use self::follower::Follower;
pub use super::activation::record::{Activation, Response};
use super::activation::{name_filter, record::strip_prefix, time};
use crate::{Connection, Error, output};

/// Most activations that `--tail` can ask for. The rest of the window is reserved for following.
const MAX_TAIL: i64 = 10_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
A host stores the logs of an activation when it ends, so they appear then, in one piece.
With --json, each line is one whole activation record.")]
pub struct Arguments {
    /// Only activations of this action or trigger [default: the whole namespace]
    action: Option<String>,
    /// Keep printing activations as they finish, until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Begin with the newest N activations
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=MAX_TAIL))]
    tail: u32,
    /// Begin with the activations that started this long ago, such as 10m or 2h
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration, conflicts_with = "tail")]
    since: Option<u64>,
    /// Print only what the actions wrote, without headings, timestamps and stream names
    #[arg(short = 'r', long, conflicts_with = "json")]
    strip: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: Arguments) -> Result<(), Error> {
    let (client, name) = (arguments.connection.client()?, name_filter(arguments.action.as_deref())?);
    let (name, tail) = (name.as_deref(), arguments.tail as usize);
    let show = match (arguments.connection.json, arguments.strip) {
        (true, _) => print_json,
        (false, true) => print_stripped,
        (false, false) => print,
    };
    let mut follower = match arguments.since {
        Some(ms) => Follower::since(name, time::ago(ms)),
        None if arguments.follow => Follower::with_tail(&client, name, tail)?,
        None => return report_if_none(follower::visit_newest(&client, name, tail, show)?, name),
    };
    if arguments.follow {
        return follower.follow(&client, None, show);
    }
    let mut count = 0;
    follower.poll(&client, |activation| {
        count += 1;
        show(activation)
    })?;
    report_if_none(count, name)
}

fn report_if_none(count: usize, name: Option<&str>) -> Result<(), Error> {
    if count == 0 {
        let of = name.map_or_else(String::new, |name| format!(" of '{}'", output::clean(name)));
        output::stderr_line(&format!("No activations{of} found; add --follow to wait for them"));
    }
    Ok(())
}

/// Prints a heading with the outcome, the log lines, and the result if the activation failed.
///
/// # Errors
/// If stdout cannot be written.
pub fn print(activation: &Activation) -> Result<(), Error> {
    let Activation { activation_id: id, response, start, duration, .. } = activation;
    let outcome = match activation.kind() {
        None if activation.end == 0 => "fired".to_owned(),
        _ => format!("{} in {}", response.status, time::duration(*duration)),
    };
    output::line(&output::bold(&format!("{} {} {id} {outcome}", time::local(*start), activation.path())))?;
    for line in written_lines(activation) {
        // The indentation keeps a log line from passing for a heading.
        output::line(&format!("  {}", output::clean_lines(strip_prefix(line)).replace('\n', "\n  ")))?;
    }
    if !response.success && response.result.is_some() {
        output::line(&format!("  result: {}", one_line(activation.result_json())))?;
    }
    Ok(())
}

fn print_stripped(activation: &Activation) -> Result<(), Error> {
    written_lines(activation).iter().try_for_each(|line| output::line(&output::clean_lines(strip_prefix(line))))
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
