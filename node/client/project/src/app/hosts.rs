//! The host names of a namespace's apps, and `whisp app host`.

use whisp_client::{
    Connection, Error, Route,
    commands::table::{cell, print_table},
    output::{self, bold},
};
use whisp_public_api::bodies::{
    Received,
    apps::{HostBinding, HostCertificate, HostClaim},
};

use super::{certificates, ingress, is_app, own_name, rollout::RolloutError};
use crate::{host::Host, host_name::label_or_domain};

#[derive(clap::Subcommand)]
pub enum Command {
    /// List the namespace's host names, with the app that each leads to
    List(Connection),
    /// Serve an app at a label under the apps domain, or at a granted domain
    Add {
        /// The app, as [PACKAGE/]NAME
        app: String,
        /// A label such as shop, or a domain such as shop.example.com
        #[arg(value_parser = label_or_domain)]
        host: String,
        /// Take the name from another app of the namespace
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Release a host name, so that any namespace can take the label
    Remove {
        /// A label or a domain
        #[arg(value_parser = label_or_domain)]
        host: String,
        #[command(flatten)]
        connection: Connection,
    },
}

pub(crate) struct Hosts(Vec<HostClaim>);

impl Hosts {
    /// Returns those of `names` that `app` has claimed since to what they were.
    pub fn restore(&self, host: &Host, app: &str, names: &[String]) -> Result<(), Error> {
        let current = Self::read(host)?;
        let mut claimed = names.iter().filter(|name| current.of(app).any(|claim| claim.is(name)));
        claimed.try_for_each(|name| self.undo_claim(host, name).map(drop))
    }

    fn undo_claim(&self, host: &Host, name: &str) -> Result<Received<HostClaim>, Error> {
        match self.0.iter().find(|claim| claim.is(name)) {
            Some(earlier) => claim(host, name, &earlier.action),
            None => release(host, name),
        }
    }

    /// # Errors
    /// Also if the host has no apps.
    pub fn read(host: &Host) -> Result<Self, Error> {
        let mut claims: Vec<HostClaim> = super::list(host, "hosts")?;
        // An app that has a domain is known by it.
        claims.sort_by_key(|claim| !claim.host.contains('.'));
        Ok(Self(claims))
    }

    pub fn of<'a>(&'a self, app: &'a str) -> impl Iterator<Item = &'a HostClaim> {
        self.0.iter().filter(move |claim| claim.action == app)
    }

    /// The URLs of the host names of `app`, unless a policy closes them.
    pub fn open_urls<'a>(&'a self, app: &'a str) -> impl Iterator<Item = &'a str> {
        self.of(app).filter(|claim| claim.closed_by.is_none()).map(|claim| claim.url.as_str())
    }

    /// What to say instead of the access, if a policy closes the host names of `app`.
    pub fn closure(&self, app: &str) -> Option<String> {
        self.of(app).find_map(|claim| claim.closed_by.as_deref()).map(closed_by)
    }

    /// The names that a deployment of `app` must claim, or why it must not proceed. Only a new app has a `default`: an
    /// existing one that has no host name is private on purpose.
    pub fn missing(
        &self,
        host: &Host,
        app: &str,
        wanted: Option<&[String]>,
        default: Option<String>,
    ) -> Result<Result<Vec<String>, String>, Error> {
        let mut names = match (wanted, self.of(app).next()) {
            (Some([]), Some(claim)) => {
                let name = &claim.host;
                return Ok(Err(format!(
                    "the host name `{name}` leads to `{app}`; first run `whisp app host remove {name}`"
                )));
            }
            (Some(names), _) => names.to_vec(),
            (None, None) => Vec::from_iter(default),
            (None, _) => Vec::new(),
        };
        names.retain(|name| !self.of(app).any(|claim| claim.is(name)));
        for name in &names {
            if let Some(other) = self.other_user(host, app, name)? {
                let next_step = format!("choose another one, or first run `whisp app host remove {name}`");
                return Ok(Err(format!("the host name `{name}` leads to the app `{other}`; {next_step}")));
            }
        }
        Ok(Ok(names))
    }

    /// The existing app other than `app` that has the host name `name`.
    fn other_user(&self, host: &Host, app: &str, name: &str) -> Result<Option<&str>, Error> {
        let Some(claim) = self.0.iter().find(|claim| claim.is(name) && claim.action != app) else { return Ok(None) };
        let stored = host.get_brief("actions", &host.own(&claim.action))?.found();
        Ok(stored.filter(is_app).map(|_| claim.action.as_str()))
    }

    /// Whether a host name of `app` has a public certificate, or is about to get one.
    pub fn has_certificate(&self, app: &str) -> bool {
        self.of(app).any(|claim| claim.certificate.is_some())
    }

    /// What to say if only this machine can reach `app`.
    pub fn local_note(&self, app: &str) -> Option<&'static str> {
        (self.of(app).next().is_some() && self.of(app).all(|claim| claim.is_local)).then_some(LOCAL)
    }
}

/// Stands in for the URL of a host name that the policy of the API `base_path` closes.
pub(super) fn closed_by(base_path: &str) -> String {
    format!("closed by the API {base_path}")
}

const LOCAL: &str =
    "A name under localhost works only on the node's machine. For public use, set `http.apps_domain` on the nodes.";

/// Gives `app` the host `names`, unless `deploy` is known to have failed.
///
/// They are claimed first: only that tells whether they are free, the probe uses them, and a rollout outlives this
/// command. A domain that serves the namespace's APIs comes last, so that a failure does not interrupt them.
pub(crate) fn claim_for<T>(
    host: &Host,
    app: &str,
    names: &[String],
    deploy: impl FnOnce() -> Result<T, RolloutError>,
) -> Result<T, Error> {
    let before = if names.is_empty() { Hosts(Vec::new()) } else { Hosts::read(host)? };
    let has_apis = names.iter().any(|name| name.contains('.')) && !host.apis()?.is_empty();
    let (last, first): (Vec<&str>, Vec<&str>) =
        names.iter().map(String::as_str).partition(|name| has_apis && name.contains('.'));
    for domain in &last {
        output::stderr_line(&output::clean(&format!(
            "{domain} serves the APIs until the app is deployed. After an interruption, run `whisp app host add {app} {domain}`."
        )));
    }
    let mut claimed = Vec::new();
    let reserved = first.into_iter().try_for_each(|name| claim(host, name, app).map(|_| claimed.push(name)));
    let is_reserved = reserved.is_ok();
    let deployed = reserved.map_err(RolloutError::Failed).and_then(|()| deploy());
    // After a conflict, a concurrent deployment of the app may rely on the same names.
    let is_refused = |error: &Error| !(is_reserved && error.status() == Some(409));
    if matches!(&deployed, Err(RolloutError::Failed(error)) if is_refused(error)) {
        for name in claimed {
            before.undo_claim(host, name).err().into_iter().for_each(output::warning);
        }
    }
    let deployed = deployed?;
    for domain in last {
        claim(host, domain, app).map_err(|error| error.context(format_args!("app {app} is deployed")))?;
    }
    Ok(deployed)
}

/// Whether the namespace could claim a host name.
pub(crate) enum Availability {
    Free,
    Refused(Error),
}

pub(crate) fn availability(host: &Host, name: &str) -> Result<Availability, Error> {
    let Err(error) = host.client.get(&route(host, name)) else { return Ok(Availability::Free) };
    match error.status() {
        Some(400 | 409) => Ok(Availability::Refused(claim_error(error, name, "name it with `hosts`"))),
        _ => Err(error.context(format_args!("cannot check the host name {name}"))),
    }
}

/// `hint` says how to choose another name.
fn claim_error(mut error: Error, name: &str, hint: &str) -> Error {
    if let Error::Api(api) = &mut error
        && api.status == 409
    {
        api.hint = Some(hint.to_owned());
    }
    error.context(format_args!("cannot claim the host name {name}"))
}

fn claim(host: &Host, name: &str, app: &str) -> Result<Received<HostClaim>, Error> {
    let claimed = host.client.put(&route(host, name), &HostBinding { action: app.to_owned() });
    let hint = "name it with --host, or with `hosts` in a manifest";
    let claimed: Received<HostClaim> = claimed.map_err(|error| claim_error(error, name, hint))?.json()?;
    claimed.warnings.iter().for_each(output::warning);
    Ok(claimed)
}

pub(super) fn release(host: &Host, name: &str) -> Result<Received<HostClaim>, Error> {
    let released = host.client.delete(&route(host, name));
    released.map_err(|error| error.context(format_args!("cannot release the host name {name}")))?.json()
}

pub(crate) fn stays_reserved(name: &str) -> String {
    format!("the host name {name} stays reserved for this namespace; `whisp app host remove {name}` releases it")
}

fn route(host: &Host, name: &str) -> Route {
    Route::new(["namespaces", &host.namespace, "hosts", name])
}

impl Command {
    pub(super) fn run(self) -> Result<(), crate::Error> {
        match self {
            Self::List(connection) => list(&connection),
            Self::Add { app, host, force, connection } => add(&connection, &app, &host, force),
            Self::Remove { host, connection } => {
                let released = release(&Host::open(&connection)?, &host)?;
                match connection.json {
                    true => Ok(output::json(&released)?),
                    false => Ok(output::ok(format_args!("released the host name {}", bold(&host)))?),
                }
            }
        }
    }
}

fn list(connection: &Connection) -> Result<(), crate::Error> {
    let hosts: Vec<Received<HostClaim>> = super::list(&Host::open(connection)?, "hosts")?;
    if connection.json {
        return Ok(output::json(&hosts)?);
    }
    let row = |host: &HostClaim| {
        let certificate = host.certificate.as_ref().map(|certificate| match certificate {
            HostCertificate::Pending => "pending",
            HostCertificate::Delayed { .. } => "delayed",
            HostCertificate::Ready => "ready",
        });
        let url = host.closed_by.as_deref().map_or_else(|| host.url.clone(), closed_by);
        [cell(&host.host), cell(&host.action), cell(&url), cell(&certificate)]
    };
    let columns = if hosts.iter().any(|host| host.certificate.is_some()) { 4 } else { 3 };
    print_table(
        &["HOST", "APP", "URL", "CERTIFICATE"][..columns],
        hosts.iter().map(|host| row(host)[..columns].to_vec()),
    )?;
    for host in &hosts {
        if let Some(HostCertificate::Delayed { cause }) = &host.certificate {
            output::warning(cause);
        }
    }
    Ok(())
}

fn add(connection: &Connection, app: &str, name: &str, force: bool) -> Result<(), crate::Error> {
    let host = Host::open(connection)?;
    let (app, hosts) = (own_name(&host, app)?, Hosts::read(&host)?);
    if !host.get_brief("actions", &host.own(&app))?.found().is_some_and(|stored| is_app(&stored)) {
        return Err(crate::Error::Failed(format!("there is no app `{app}`; `whisp app list` shows the apps")));
    }
    if let Some(other) = hosts.other_user(&host, &app, name)?.filter(|_| !force) {
        return Err(crate::Error::Failed(format!(
            "the host name `{name}` leads to the app `{other}`; --force moves it"
        )));
    }
    let claimed = claim(&host, name, &app)?;
    certificates::wait(&host, &[&app]).iter().for_each(output::warning);
    if connection.json {
        return Ok(output::json(&claimed)?);
    }
    if claimed.closed_by.is_some() {
        return Ok(output::ok(format_args!("app {} has the host name {}", bold(&app), cell(&claimed.host)))?);
    }
    output::ok(format_args!("app {} is at {}", bold(&app), cell(&claimed.url)))?;
    output::stderr_line(&ingress::AccessNote::read(&host, &Hosts::read(&host)?, &app)?.text);
    if claimed.is_local {
        output::stderr_line(LOCAL);
    }
    Ok(())
}
