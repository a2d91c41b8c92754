//! `whisp user delete`.

use serde_json::json;
use url::form_urlencoded::Serializer;
use whisp_admin_api::{DeleteUser, Departed};
use whisp_client::{
    confirm,
    dependents::{Findings, Safeguard},
    output,
};
use whisp_public_api::bodies::dependents::{Dependent, Dependents, Kind, Reason};

use super::warn;
use crate::{CliError, Target, client, print};

#[derive(Debug, clap::Args)]
pub struct Delete {
    /// The subject
    subject: String,
    /// Delete only this namespace of the subject
    #[arg(short, long, value_name = "NAMESPACE")]
    namespace: Option<String>,
    #[command(flatten)]
    safeguard: Safeguard,
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

impl Delete {
    pub fn run(self) -> Result<(), CliError> {
        let action = match &self.namespace {
            Some(namespace) => format!("remove the user {} from the namespace {namespace}", self.subject),
            None => format!("delete the user {}", self.subject),
        };
        if !self.safeguard.decide(&self.findings()?, &action, self.target.json).map_err(CliError::refused)? {
            return Ok(());
        }
        let Self { subject, namespace, safeguard, yes, target } = self;
        if !yes && !safeguard.force {
            confirm::on_terminal(&format!("Really {}?", output::clean(&action))).map_err(CliError::refused)?;
        }
        let line = if namespace.is_some() { "Namespace deleted" } else { "Subject deleted" };
        let json = json!({ "deleted": { "subject": subject, "namespace": namespace } });
        let Departed { warnings } = client::post(&target, "/users/delete", &DeleteUser { subject, namespace })?;
        warn(&warnings);
        print(&target, line, &json)
    }

    fn findings(&self) -> Result<Findings, CliError> {
        let mut query = Serializer::new(String::new());
        query.append_pair("subject", &self.subject).extend_pairs(self.namespace.iter().map(|name| ("namespace", name)));
        let unchecked = |text: String| Dependent::note(Kind::User, &self.subject, Reason::Unchecked, text);
        let mut found = match client::get_if_served(&self.target, &format!("/users/dependents?{}", query.finish())) {
            Ok(Some(Dependents { dependents })) => dependents,
            Ok(None) => vec![unchecked("their work was not checked, because the node runs an earlier release".into())],
            Err(CliError::Refused(cause)) if self.safeguard.force && !self.safeguard.dry_run => vec![unchecked(cause)],
            Err(error) => return Err(error),
        };
        // The deletion itself reports the keys and feeds that end.
        found.retain(|dependent| self.safeguard.dry_run || dependent.reason != Reason::References);
        Ok(found.into_iter().collect())
    }
}
