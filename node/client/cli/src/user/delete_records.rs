//! `whisp user delete-records`.

use std::time::Duration;

use whisp_admin_api::DeleteRecords;
use whisp_client::commands::activation::delete::RecordSelection;

use crate::{CliError, Target, client, print};

/// Of one request. Longer than the node's own timeouts, so that it can say what failed.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The namespace
    namespace: String,
    #[command(flatten)]
    selection: RecordSelection,
    #[command(flatten)]
    target: Target,
}

impl Arguments {
    pub fn run(self) -> Result<(), CliError> {
        let Self { namespace, selection, target } = self;
        let done = selection.delete(|upto| {
            let request = DeleteRecords { namespace: namespace.clone(), name: selection.name.clone(), upto };
            client::post_within(&target, "/records/delete", &request, TIMEOUT)
        })?;
        print(&target, &format!("{namespace}: {}", selection.describe(done)), &done)
    }
}
