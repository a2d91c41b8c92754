//! `whisp login` and `whisp logout`: single sign-on.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use protocol::EntityName;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use whisp_public_api::{
    Role,
    bodies::{
        Received,
        sign_in::{DeviceFlow, DeviceFlowRequest, ProviderSummary, SignInOutcome, SignInRequest},
    },
};

use super::{
    property,
    table::{cell, time_cell},
};
use crate::{ApiError, Client, Connection, Error, Properties, Route, connection, output, text};

/// The property that holds the uuid of the key that `whisp login` saved. Any other key may be irreplaceable.
const SIGN_IN: &str = "SIGN_IN";
const MAX_FILE_BYTES: u64 = 1 << 20;
/// What RFC 8628 adds to the polling interval after `slow_down`.
const BACKOFF: Duration = Duration::from_secs(5);
/// Failed polls double the delay up to this.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Login {
    /// The identity provider, if the host has several
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// The namespace, if you have several
    #[arg(long)]
    namespace: Option<String>,
    /// Sign in with the provider's token in FILE, as CI does; - is standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Replace a key in .wskprops that is not from a sign-in
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Login {
    pub fn run(self) -> Result<(), Error> {
        if self.connection.auth.as_ref().is_some_and(|key| !key.is_empty()) {
            return Err(Error::Usage("`whisp login` takes no key; save one with `whisp property set --auth`".into()));
        }
        if let Some(name) = connection::KEY_VARIABLES.into_iter().find(|name| self.connection.variable(name).is_some())
        {
            return Err(Error::Usage(format!("{name} would override the key of the sign-in; unset it")));
        }
        let mut file = self.connection.properties()?;
        let path = file.path().ok_or_else(|| Error::Usage("No properties file; set WSK_CONFIG_FILE".to_owned()))?;
        let path = path.display().to_string();
        if !self.force && file.get("AUTH").is_some() && signed_in_key(&file).is_none() {
            return Err(Error::Usage(format!(
                "{path} has another key; replace it with --force, or set WSK_CONFIG_FILE"
            )));
        }
        let client = self.connection.anonymous_client()?;
        let flags = Connection { apihost: Some(client.host_list()), ..self.connection.clone() };
        property::store(&mut file, &flags, None)?;

        let Received { body, mut json } = self.sign_in(&client).map_err(|error| error.context("Unable to sign in"))?;
        let SignInOutcome::SignedIn(issued) = body else {
            return Err(Error::Failed("The host sent no key".to_owned()));
        };
        file.set("AUTH", &cell(&issued.key))?;
        file.set(SIGN_IN, &cell(&issued.info.uuid))?;
        // Other tools would go on to address the previous key's namespace.
        file.unset("NAMESPACE");
        file.save()?;
        issued.warnings.iter().for_each(|warning| output::warning(cell(warning)));
        if self.connection.json {
            if let Some(members) = json.as_object_mut() {
                members.retain(|_, value| *value != issued.key);
            }
            return output::json(&json);
        }
        let (person, namespace, role) = (cell(&issued.info.person), cell(&issued.namespace), issued.info.role);
        output::ok(format_args!(
            "signed in to {namespace} as {person} ({role}) until {}",
            time_cell(issued.info.expires)
        ))
    }

    fn sign_in(&self, client: &Client) -> Result<Received<SignInOutcome>, Error> {
        let provider = match &self.provider {
            Some(name) => name.clone(),
            None => only_provider(client, self.token_file.is_some())?,
        };
        let namespace = self.namespace.as_deref().map(EntityName::new).transpose();
        // The host would refuse it, so the exit code is that of its 400.
        let refusal = |message: String| ApiError { status: 400, message, code: None, hint: None };
        let namespace = namespace.map_err(|error| Error::Api(refusal(format!("--namespace is invalid: {error}"))))?;
        let mut request = SignInRequest { provider: provider.clone(), namespace, ..SignInRequest::default() };
        let outcome = if let Some(path) = &self.token_file {
            let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
            request.token = Some(text::read(path, MAX_FILE_BYTES)?.trim().to_owned());
            post(client, "login", &request)?
        } else {
            device_flow(client, request)?
        };
        let SignInOutcome::Choose { namespaces, ticket } = &outcome.body else { return Ok(outcome) };
        let (namespace, ticket) = (Some(choose(namespaces)?), Some(ticket.clone()));
        post(client, "login", &SignInRequest { provider, namespace, ticket, ..SignInRequest::default() })
    }
}

/// Ends the sign-in whose key is in effect, and removes that key from the file.
pub fn logout(connection: &Connection) -> Result<(), Error> {
    if connection.settings()?.key.is_none() {
        return Err(Error::Failed("You are not signed in".to_owned()));
    }
    let (mut file, client) = (connection.properties()?, connection.client()?);
    let is_saved = signed_in_key(&file) == Some(client.key());
    match post::<Value>(&client, "logout", &json!({})) {
        Ok(_) => {}
        // The sign-in has ended already.
        Err(error) if error.status() == Some(401) && is_saved && file.get("APIHOST") == Some(&client.host_list()) => {}
        Err(error) => return Err(error.context("Unable to sign out")),
    }
    if is_saved {
        file.unset("AUTH");
        file.unset(SIGN_IN);
        file.save()?;
    }
    if connection.json { output::json(&json!({ "signedOut": true })) } else { output::ok("signed out") }
}

pub(super) fn signed_in_key(file: &Properties) -> Option<&str> {
    file.get("AUTH").filter(|key| key.split(':').next() == file.get(SIGN_IN))
}

fn only_provider(client: &Client, has_token: bool) -> Result<String, Error> {
    let providers: Vec<ProviderSummary> = match client.get_as(&Route::new(["sso", "providers"])) {
        // OpenWhisk asks for a key before it looks for the route.
        Err(error) if matches!(error.status(), Some(401 | 404)) => Vec::new(),
        other => other?,
    };
    let names: Vec<_> =
        providers.iter().filter(|it| if has_token { it.token } else { it.cli }).map(|it| cell(&it.name)).collect();
    match &names[..] {
        [name] => Ok(name.clone()),
        [] => Err(Error::Failed(format!(
            "{} has no identity provider for {}; ask its operator for a key",
            client.host(),
            if has_token { "tokens" } else { "the command line" }
        ))),
        _ => Err(Error::Usage(format!("choose a provider with --provider: {}", names.join(", ")))),
    }
}

fn device_flow(client: &Client, mut request: SignInRequest) -> Result<Received<SignInOutcome>, Error> {
    let device: DeviceFlow = post(client, "device", &DeviceFlowRequest { provider: request.provider.clone() })?;
    let (url, code) = (cell(&device.url), cell(&device.user_code));
    output::stderr_line(&format!("Open {url} in a browser, and confirm the code {code}"));
    request.device_code = Some(device.device_code);
    let seconds = |count: u64| Duration::from_secs(count.clamp(1, 3600));
    let (mut interval, deadline) =
        (seconds(device.interval_seconds), Instant::now() + seconds(device.expires_in_seconds));
    let mut delay = interval;
    while Instant::now() < deadline {
        thread::sleep(delay);
        match post(client, "login", &request) {
            Ok(Received { body: SignInOutcome::Pending, .. }) => delay = interval,
            Ok(Received { body: SignInOutcome::SlowDown, .. }) => {
                interval += BACKOFF;
                delay = interval;
            }
            // RFC 8628 section 3.5.
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                delay = (2 * delay).min(MAX_RETRY_DELAY).max(interval);
                output::warning(format_args!("trying again in {} s: {error}", delay.as_secs()));
            }
            outcome => return outcome,
        }
    }
    Err(Error::Failed("the code expired before it was confirmed".to_owned()))
}

/// Not 429: the limits on sign-ins apply after the code has been used.
fn is_transient(error: &Error) -> bool {
    matches!(error.root(), Error::Unreachable(_)) || matches!(error.status(), Some(502..=504))
}

fn choose(roles: &BTreeMap<EntityName, Role>) -> Result<EntityName, Error> {
    let choices = roles.iter().map(|(name, role)| format!("{} ({})", cell(name), cell(role)));
    let (choices, stdin) = (choices.collect::<Vec<_>>().join(", "), io::stdin());
    while stdin.is_terminal() {
        output::stderr_line(&format!("Type the name of a namespace: {choices}"));
        let mut line = String::new();
        if !matches!(stdin.read_line(&mut line), Ok(1..)) {
            break;
        }
        if let Some(name) = roles.keys().find(|name| name.as_str() == line.trim()) {
            return Ok(name.clone());
        }
    }
    Err(Error::Usage(format!("choose a namespace with --namespace: {choices}")))
}

fn post<T: DeserializeOwned>(client: &Client, step: &str, body: &impl Serialize) -> Result<T, Error> {
    match client.post(&Route::new(["sso", step]), body) {
        // The usual advice for 401 is about keys.
        Err(Error::Api(error)) if error.status == 401 => Err(crate::ApiError { hint: None, ..error }.into()),
        other => other?.json(),
    }
}
