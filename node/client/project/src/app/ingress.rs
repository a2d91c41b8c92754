//! Who may reach an app, and whether it requires HTTPS: `whisp app access`, and the same settings of a deployment.

use std::io::{self, IsTerminal};

use protocol::app::ingress::{AppAccess, Ingress, IngressChange};
use whisp_client::{
    Error, Route,
    output::{self, bold},
};
use whisp_public_api::bodies::apps::IngressReport;

use super::{certificates, hosts::Hosts, manage::Target};
use crate::{
    Project,
    host::{self, Host},
    problem::one_line,
};

pub(super) const HEADING: &str = "Access (kept by later deployments)";

#[derive(clap::Args)]
pub struct AccessArguments {
    #[command(flatten)]
    target: Target,
    /// public: anyone; private: the namespace's code and keys; team: also its people, after a sign-in
    #[arg(value_name = "LEVEL")]
    access: Option<AppAccess>,
    #[command(flatten)]
    redirect: RedirectFlags,
}

#[derive(clap::Args)]
pub(super) struct RedirectFlags {
    /// Redirect HTTP to HTTPS once the host name has a public certificate [default for a new app]
    #[arg(long, help_heading = HEADING)]
    https_redirect: bool,
    /// Serve plain HTTP too
    #[arg(long, conflicts_with = "https_redirect", help_heading = HEADING)]
    no_https_redirect: bool,
}

impl RedirectFlags {
    pub fn change(&self, access: Option<AppAccess>) -> IngressChange {
        let is_given = self.https_redirect || self.no_https_redirect;
        IngressChange { access, https_redirect: is_given.then_some(self.https_redirect) }
    }
}

impl AccessArguments {
    pub(super) fn run(self) -> Result<(), crate::Error> {
        let (host, name, _) = self.target.open()?;
        let report = apply(&host, &name, self.redirect.change(self.access))?;
        report.warnings.iter().for_each(output::warning);
        if self.target.connection.json {
            return Ok(output::json(&report)?);
        }
        let settings = describe_on_stdout(report.settings, Hosts::read(&host)?.has_certificate(&name));
        Ok(output::line(&format!("access to {}: {settings}", bold(&name)))?)
    }
}

/// The redirect has no effect without a certificate.
pub(super) fn describe(ingress: Ingress, has_certificate: bool) -> String {
    let who = match ingress.access {
        AppAccess::Public => "anyone",
        AppAccess::Team => "the namespace's code, keys and people",
        AppAccess::Private => "the namespace's code and keys",
    };
    let redirect = match (ingress.https_redirect, has_certificate) {
        (true, true) => "HTTPS redirect on",
        (true, false) => "no HTTPS redirect without a certificate",
        (false, _) => "HTTPS redirect off",
    };
    format!("{} ({who}); {redirect}", ingress.access)
}

/// A script reads the setting, whether or not that has an effect yet.
pub(super) fn describe_on_stdout(ingress: Ingress, has_certificate: bool) -> String {
    describe(ingress, has_certificate || !io::stdout().is_terminal())
}

/// Tells the user who can reach an app.
pub(crate) struct AccessNote {
    pub app: String,
    pub access: AppAccess,
    pub text: String,
}

impl AccessNote {
    pub fn read(host: &Host, hosts: &Hosts, app: &str) -> Result<Self, Error> {
        let settings = read(host, app)?.settings;
        let access = hosts.closure(app).unwrap_or_else(|| describe(settings, hosts.has_certificate(app)));
        let text = one_line(&format!("Access to {app}: {access}."));
        Ok(Self { app: app.to_owned(), access: settings.access, text })
    }
}

/// A note for each of the deployed `project`'s apps.
pub(crate) fn read_all(host: &Host, project: &Project) -> Result<Vec<AccessNote>, Error> {
    let mut apps = project.entities.iter().filter(|entity| entity.app().is_some()).peekable();
    if apps.peek().is_none() {
        return Ok(Vec::new());
    }
    let hosts = Hosts::read(host)?;
    apps.map(|app| AccessNote::read(host, &hosts, &app.name)).collect()
}

/// The settings of the existing `app`.
pub(crate) fn read(host: &Host, app: &str) -> Result<IngressReport, Error> {
    host.client
        .get_as(&route(host, app))
        .map_err(|error| error.context(format_args!("cannot read the access to {app}")))
}

/// Makes `change`, which may be empty, and returns the settings.
pub(crate) fn apply(host: &Host, app: &str, change: IngressChange) -> Result<IngressReport, Error> {
    if change == IngressChange::default() {
        return read(host, app);
    }
    let reply = host.client.put(&route(host, app), &change);
    let reply = reply.map_err(|error| error.context(format_args!("cannot change the access to {app}")))?;
    let mut report: IngressReport = reply.json()?;
    if change.https_redirect == Some(true) {
        report.warnings.extend(certificates::redirect_warning(host, app)?);
    }
    Ok(report)
}

/// Gives the existing `app` this `access` if that admits fewer callers. A deployment does so before it adds host names.
pub(super) fn narrow(host: &Host, app: &str, access: Option<AppAccess>) -> Result<(), Error> {
    if let Some(wanted) = access
        && wanted > read(host, app)?.settings.access
    {
        apply(host, app, IngressChange { access, https_redirect: None })?;
        output::stderr_line(&format!("The app has {wanted} access from now on, even if this deployment fails."));
    }
    Ok(())
}

fn route(host: &Host, app: &str) -> Route {
    host::route("ingress", &host.own(app))
}
