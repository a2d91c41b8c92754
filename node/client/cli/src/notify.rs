//! `whisp notify` and `whisp cluster notify`. Both manage targets with the same verbs, through different APIs.

mod apis;
mod incidents;

use std::io::{self, BufRead, IsTerminal, Read};

use clap::{Args, Subcommand};
use whisp_admin_api::{NewNotificationTarget, NotificationTarget};
use whisp_client::{
    Connection, Error,
    commands::table::{cell, print_table, time_cell},
    output,
};

use self::apis::NotificationApi;

/// Above the server's limit for a URL.
const MAX_INPUT_BYTES: u64 = 4096;

#[derive(Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Targets(TargetCommand<Connection>),
    /// List what is failing now
    Incidents(Connection),
    /// Close the incidents of an action or app; its next failure is reported again
    Dismiss {
        /// Name from `notify incidents`
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, Subcommand)]
pub enum TargetCommand<Api: Args> {
    /// Post failures and recoveries to a URL
    #[command(after_help = "Examples:\n  whisp notify add https://hooks.slack.com/services/T0/B0/TOKEN --test\n  \
                            whisp cluster notify add https://push.example.com/alerts --format ntfy")]
    Add {
        /// Webhook or ntfy topic; - reads it from standard input. It is stored encrypted and never shown
        #[arg(value_name = "URL")]
        destination: String,
        /// Name of the target; an existing one is replaced [default: its format]
        #[arg(long)]
        name: Option<String>,
        /// Form of the messages [default: by the URL's host, or else webhook]
        #[arg(long, value_parser = ["slack", "discord", "teams", "ntfy", "webhook"])]
        format: Option<String>,
        /// Also send a test message
        #[arg(long)]
        test: bool,
        #[command(flatten)]
        api: Api,
    },
    /// List the targets, with their last delivery or error
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Send a test message
    Test {
        /// Name of the target [default: all]
        name: Option<String>,
        #[command(flatten)]
        api: Api,
    },
    /// Stop posting to a target
    Remove {
        /// Name of the target
        name: String,
        #[command(flatten)]
        api: Api,
    },
}

impl Command {
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::Targets(command) => command.run(),
            Self::Incidents(connection) => incidents::list(&connection),
            Self::Dismiss { name, connection } => incidents::dismiss(&connection, &name),
        }
    }
}

impl<Api: Args + NotificationApi> TargetCommand<Api> {
    pub fn run(self) -> Result<(), Api::Error> {
        match self {
            Self::Add { destination, name, format, test, api } => {
                let url = if destination == "-" { read_url()? } else { destination };
                let target = api.add(&NewNotificationTarget { url, name, format })?;
                report(&api, "added", &target)?;
                if test {
                    send_test(&api, &target.name)?;
                }
                Ok(())
            }
            Self::List { api } => Ok(print_list(&api, &api.list()?)?),
            Self::Test { name, api } => test_targets(&api, name),
            Self::Remove { name, api } => Ok(report(&api, "removed", &api.remove(&name)?)?),
        }
    }
}

fn read_url() -> Result<String, Error> {
    let (mut input, mut bytes) = (io::stdin().lock().take(MAX_INPUT_BYTES), Vec::new());
    let read =
        if io::stdin().is_terminal() { input.read_until(b'\n', &mut bytes) } else { input.read_to_end(&mut bytes) };
    let text = read.and_then(|_| Ok(whisp_base::text::decode(&bytes)?));
    let text = text.map_err(|error| Error::Failed(format!("cannot read the URL from standard input: {error}")))?;
    Ok(text.trim().lines().next().unwrap_or_default().trim().to_owned())
}

/// Tries every target, also after a failure.
fn test_targets<Api: NotificationApi>(api: &Api, name: Option<String>) -> Result<(), Api::Error> {
    let names: Vec<String> = match name {
        Some(name) => vec![name],
        None => api.list()?.into_iter().map(|target| target.name).collect(),
    };
    if names.is_empty() {
        return Err(Error::Failed(no_targets::<Api>()).into());
    }
    let (mut reached, mut failures) = (Vec::new(), Vec::new());
    for name in names {
        match send_test(api, &name) {
            Ok(target) => reached.push(target),
            Err(error) => failures.push(error),
        }
    }
    if api.prints_json() {
        output::json(&reached)?;
    }
    let last = failures.pop();
    failures.into_iter().for_each(output::error);
    last.map_or(Ok(()), Err)
}

fn send_test<Api: NotificationApi>(api: &Api, name: &str) -> Result<NotificationTarget, Api::Error> {
    let target = api.test(name)?;
    if !api.prints_json() {
        report(api, "sent a test message to", &target)?;
        if target.format == "teams" {
            output::line(
                "Teams accepts a message before it posts it. If none appears, see the workflow's run history.",
            )?;
        }
    }
    Ok(target)
}

fn report(api: &impl NotificationApi, done: &str, target: &NotificationTarget) -> Result<(), Error> {
    if api.prints_json() {
        return output::json(target);
    }
    output::ok(output::clean(&format!("{done} the target {} ({})", target.name, target.host)))
}

fn print_list<Api: NotificationApi>(api: &Api, targets: &[NotificationTarget]) -> Result<(), Error> {
    if api.prints_json() {
        return output::json(&targets);
    }
    if targets.is_empty() {
        return output::line(&output::advice(no_targets::<Api>()));
    }
    let row = |target: &NotificationTarget| {
        let [name, format, host] = [&target.name, &target.format, &target.host].map(cell);
        vec![name, format, host, time_cell(target.last_delivery), cell(&target.error)]
    };
    print_table(&["NAME", "FORMAT", "HOST", "LAST DELIVERY", "ERROR"], targets.iter().map(row))
}

fn no_targets<Api: NotificationApi>() -> String {
    format!("There are no notification targets. Add one with `{} add URL`.", Api::COMMAND)
}
