//! `whisp user delete-records`.

use std::time::Duration;

use url::form_urlencoded::Serializer;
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
        let count = selection.shows_count().then(|| count(&target, &namespace, &selection)).transpose()?.flatten();
        if !selection.approve(count, target.json).map_err(CliError::refused)? {
            return Ok(());
        }
        let done = selection.delete(|upto| {
            let request = DeleteRecords { namespace: namespace.clone(), name: selection.name.clone(), upto };
            client::post_within(&target, "/records/delete", &request, TIMEOUT)
        })?;
        print(&target, &format!("{namespace}: {}", selection.describe(done)), &done)
    }
}

fn count(target: &Target, namespace: &str, selection: &RecordSelection) -> Result<Option<u64>, CliError> {
    let mut query = Serializer::new(String::new());
    query.append_pair("namespace", namespace).append_pair("upto", &selection.upto.to_string());
    query.extend_pairs(selection.name.iter().map(|name| ("name", name)));
    client::get_if_served(target, &format!("/records/count?{}", query.finish()))
}
