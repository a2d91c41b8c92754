//! `lookup`: tells what became of an activation, a fire, a map or a request.
//!
//! `job` asks the host and waits, `progress` words the state of a job, and `report` prints the whole story, with the
//! `calls` that the job has made.

mod calls;
pub(crate) mod job;
pub(crate) mod progress;
mod report;

use clap::builder::NonEmptyStringValueParser;
use protocol::rule_log;
use whisp_public_api::bodies::lookup::{JobState, LookupKind};

use self::job::Job;
use super::activation::{fire, record::Activation};
use crate::{Client, Connection, Error, output};

/// The exit code of `action invoke` for an action that has failed.
const FAILED: u8 = 246;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The ID of an activation, a fire or a map, the X-Request-ID of a response, or the code of an error
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Wait until the job has ended, with all its attempts and steps, and exit with 246 if it has failed
    #[arg(short, long)]
    wait: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Arguments {
    pub fn run(self) -> Result<(), Error> {
        let (client, id) = (self.connection.client()?, self.id.trim());
        let unable = |error: Error| error.context(format!("Unable to look up '{id}'"));
        if self.wait {
            Job::await_end(&client, id).map_err(unable)?;
        }
        let job = Job::find_with_calls(&client, id).map_err(unable)?;
        let rules_succeeded =
            !self.wait || job.kind != LookupKind::Fire || await_rules(&client, &job).map_err(unable)?;
        if self.connection.json {
            output::line(&output::pretty(&job.json))?;
        } else {
            report::print(&client, &job)?;
        }
        match (job.state(), job.attempts.last()) {
            _ if !self.wait => Ok(()),
            (Some(JobState::Ended), Some(last)) if last.status_code == 0 && rules_succeeded => Ok(()),
            (Some(JobState::Ended), _) => Err(Error::Reported(FAILED)),
            (None, _) => {
                Err(Error::Failed(format!("--wait does not follow a map; use `whisp map results {} --follow`", job.id)))
            }
            (Some(_), _) => Err(Error::Failed("The job has ended, but its outcome has no record".to_owned())),
        }
    }
}

/// Waits for the jobs that the rules of a fire have started. Returns whether every rule has started one that succeeded.
fn await_rules(client: &Client, job: &Job) -> Result<bool, Error> {
    let record = Activation::fetch(client, &job.id)?;
    let mut succeeded: bool = fire::refusals(&record).is_empty();
    for id in rule_log::read(&record.logs).filter_map(|line| line.activation_id) {
        succeeded &= Job::await_end(client, &id.to_string())?.outcome().is_some_and(|last| last.status_code == 0);
    }
    Ok(succeeded)
}
