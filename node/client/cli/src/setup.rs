//! `whisp setup`: from a running node to a working client in one command.

#[cfg(unix)]
mod sudo;

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, anyhow};
use protocol::annotations::{FINAL, WEB_EXPORT, WEB_STRICT};
use serde_json::json;
use whisp_admin_api::{GetUser, NamespaceCredentials, NewUser, Status};
use whisp_client::{Collection, Connection, Name, Properties};

use super::{CliError, Target, client, print};

/// Not `hello`: actions and packages share their names, and the example projects have a package `hello`.
const EXAMPLE: &str = "greet";
/// The example in each language, in order of preference.
const EXAMPLE_CODE: [(&str, &str); 2] = [
    ("nodejs", "function main({ name = 'world' }) {\n  return { greeting: `Hello, ${name}!` };\n}\n"),
    ("python", "def main(args):\n    return {\"greeting\": f\"Hello, {args.get('name', 'world')}!\"}\n"),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// User and namespace to create or reuse, at least 5 characters
    #[arg(default_value = "whisp")]
    user: String,
    /// Also deploy the web action `greet`, unless an action has that name
    #[arg(long)]
    example: bool,
    /// Replace another host or key in .wskprops
    #[arg(long)]
    force: bool,
    /// Time to wait for a node on this machine to start; a bare number is in seconds
    #[arg(long, value_name = "DURATION", value_parser = whisp_client::units::seconds, default_value = "30s")]
    timeout: u64,
    #[command(flatten)]
    target: Target,
}

pub fn run(Arguments { user, example, force, timeout, target }: Arguments) -> Result<(), CliError> {
    // The command often follows the node's start at once, as in an installation script.
    client::wait_for_local_node(&target, Duration::from_secs(timeout))?;
    let status: Status = client::get(&target, "/status")?;
    let host = target.remote.as_ref().map_or_else(|| local_url(&status.api_addr), |node| node.url.trim().to_owned());
    let ca_file = target.remote.as_ref().and_then(|node| node.ca_file.as_deref());
    let NamespaceCredentials { namespace, credentials } = find_or_create(&target, &user)?;
    let key = credentials.to_string();

    let path = whisp_client::contexts::active_path(None).map_err(|error| CliError::Usage(error.to_string()))?;
    // The admin socket is not needed from here on.
    #[cfg(unix)]
    let path = sudo::become_invoker(path).context("cannot switch to the user who ran sudo")?;
    let path = path.context("there is no home directory for .wskprops; name a file in WSK_CONFIG_FILE")?;
    save(&path, &host, &key, ca_file, force)?;
    let mut text = format!("Saved {host} and the key of the namespace {namespace} in {}\n", path.display());
    if example {
        let (apihost, auth, ca_file) = (Some(host.clone()), Some(key), ca_file.map(Path::to_owned));
        text += &deploy_example(&Connection { apihost, auth, ca_file, ..Default::default() }, &status.backend.kinds)?;
    } else {
        text += "Next: whisp init hello && cd hello && whisp deploy";
    }
    print(&target, &text, &json!({ "apihost": host, "namespace": namespace, "file": path.to_string_lossy() }))
}

/// The URL at which this machine reaches a listener on `address`.
fn local_url(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(mut address) if address.ip().is_unspecified() => {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
            format!("http://{address}")
        }
        _ => format!("http://{address}"),
    }
}

fn find_or_create(target: &Target, user: &str) -> Result<NamespaceCredentials, CliError> {
    let new = NewUser { subject: user.to_owned(), namespace: None, credentials: None, revoke: false };
    match super::user::create(target, &new) {
        Err(refusal @ CliError::Refused(_)) => {
            let query = GetUser { subject: user.to_owned(), namespace: None, all: false };
            let found = client::post::<Vec<NamespaceCredentials>>(target, "/users/get", &query);
            found.ok().and_then(|mut found| found.pop()).ok_or(refusal)
        }
        created => created,
    }
}

fn save(path: &Path, host: &str, key: &str, ca_file: Option<&Path>, force: bool) -> anyhow::Result<()> {
    let mut properties = Properties::load_from(path)?;
    let differs = |name, value: &str| properties.get(name).is_some_and(|old| old != value);
    if !force && (differs("AUTH", key) || differs("APIHOST", host)) {
        let path = path.display();
        return Err(anyhow!("{path} has another host or key; replace them with --force, or set WSK_CONFIG_FILE"));
    }
    properties.set("APIHOST", host)?;
    properties.set("AUTH", key)?;
    if force {
        // Other tools would go on to address the previous key's namespace.
        properties.unset("NAMESPACE");
    }
    if let Some(ca_file) = ca_file {
        properties.set("CA_FILE", &std::path::absolute(ca_file)?.to_string_lossy())?;
    }
    Ok(properties.save()?)
}

/// Returns the text that tells the user what to do next.
fn deploy_example(connection: &Connection, kinds: &[String]) -> anyhow::Result<String> {
    let is_available = |language: &str| kinds.iter().any(|kind| kind.split(':').next() == Some(language));
    let (language, code) = EXAMPLE_CODE
        .into_iter()
        .find(|(language, _)| is_available(language))
        .context("the key is saved, but the example needs Node.js or Python on the node; see `whisp doctor`")?;
    let annotations = [WEB_EXPORT, FINAL, WEB_STRICT].map(|key| json!({ "key": key, "value": true }));
    let action = json!({ "exec": { "kind": format!("{language}:default"), "code": code }, "annotations": annotations });
    let outcome = match connection.client()?.put(&Name::parse(EXAMPLE)?.route(Collection::Actions), &action) {
        Ok(_) => "Deployed the",
        Err(error) if error.status() == Some(409) => "Kept the existing",
        Err(error) => return Err(error.context("the key is saved, but the example was not deployed").into()),
    };
    Ok(format!("{outcome} action {EXAMPLE}\nNext: whisp action invoke {EXAMPLE} --result"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_is_reached_on_loopback() {
        let urls = ["0.0.0.0:1", "[::]:2", "10.0.0.1:3"].map(local_url);
        assert_eq!(urls, ["http://127.0.0.1:1", "http://[::1]:2", "http://10.0.0.1:3"]);
    }
}
