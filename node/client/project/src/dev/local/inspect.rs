//! `--inspect`: keeps a debugger's port connected to the current revision of one Node.js action.
//!
//! An action has no process until it is invoked, but breakpoints must be set before that. So after each deployment the
//! action is invoked with a secret argument, for which `launchers/inspect.js` loads the code and opens the inspector
//! without calling the entry function.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use serde_json::{Value, json};
use whisp_client::{Client, Name, output};

use super::{ports, relay::Relay};
use crate::{
    Error,
    project::{Input, LIMITS, Limit, Project, Spec},
};

/// The timeout of the inspected action, which may be paused for all that time.
pub(super) const TIMEOUT_MS: u64 = 3_600_000;

/// The argument that opens the inspector, and the member of the result that holds its URL.
const OPEN_ARGUMENT: &str = "__whisp_open_inspector";

pub(super) struct Inspector {
    /// As the user wrote it; empty for the project's only Node.js action.
    wanted: String,
    /// The name in the last valid manifest.
    action: Option<String>,
    secret: String,
    port: u16,
    relay: Relay,
    /// The activation whose result will name the inspector.
    opening: Option<String>,
}

impl Inspector {
    pub fn start(wanted: String, listener: TcpListener) -> Result<Self, Error> {
        let port = ports::port_of(&listener)?;
        let relay = Relay::start(listener).map_err(|error| Error::Failed(format!("cannot start a thread: {error}")))?;
        let secret = format!("{:032x}", rand::random::<u128>());
        Ok(Self { wanted, action: None, secret, port, relay, opening: None })
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Marks the inspected action in `project` and lifts its timeout.
    pub fn prepare(&mut self, project: &mut Project) -> Result<(), Error> {
        // Adding a second Node.js action does not make the first one ambiguous.
        let kept = self.action.take().filter(|name| self.wanted.is_empty() && select(project, name).is_ok());
        let name = kept.map_or_else(|| select(project, &self.wanted), Ok)?;
        for entity in project.entities.iter_mut().filter(|entity| entity.name == name) {
            let Spec::Action(action) = &mut entity.spec else { continue };
            action.limits.retain(|limit| limit.kind.member != "timeout");
            let timeout = LIMITS.iter().filter(|kind| kind.member == "timeout");
            action.limits.extend(timeout.map(|kind| Limit { kind, value: TIMEOUT_MS, at: entity.at.clone() }));
            let source = action.source.as_ref().map_or_else(|| format!("{name}.js"), |path| path.display().to_string());
            for (key, value) in [("__WHISP_INSPECT", source), ("__WHISP_INSPECT_SECRET", self.secret.clone())] {
                entity.parameters.insert(key.to_owned(), Input { value: value.into(), init: true });
            }
        }
        self.action = Some(name);
        Ok(())
    }

    /// Whether a change to the entity `name` gives the action a new process: it is the action or its package.
    pub fn depends_on(&self, name: &str) -> bool {
        let action = self.action.as_deref();
        action
            .is_some_and(|action| action == name || action.split_once('/').is_some_and(|(package, _)| package == name))
    }

    /// Asks the action's current revision to open its inspector. [`Self::observe`] gets the answer.
    pub fn open(&mut self, client: &Client) -> Result<(), whisp_client::Error> {
        self.relay.switch_to(None);
        let Some(action) = &self.action else { return Ok(()) };
        let invocation = client.invoke(&Name::parse(action)?, &json!({ OPEN_ARGUMENT: self.secret }), false)?;
        self.opening = Some(invocation.activation_id);
        Ok(())
    }

    /// Opens another inspector if the action's process has crashed or was evicted.
    pub fn keep_open(&mut self, client: &Client) -> Result<(), whisp_client::Error> {
        if self.relay.has_lost_target() { self.open(client) } else { Ok(()) }
    }

    /// Handles a finished activation and its JSON result. Returns whether it only opened an inspector, and so is of no interest to the user.
    pub fn observe(&mut self, id: &str, result: &str) -> Result<bool, whisp_client::Error> {
        let result: Value = serde_json::from_str(result).unwrap_or_default();
        let address = result[OPEN_ARGUMENT].as_str().and_then(inspector_address);
        if self.opening.take_if(|opening| opening == id).is_some()
            && let (Some(address), Some(action)) = (address, &self.action)
        {
            self.relay.switch_to(Some(address));
            output::line(&format!("a debugger can attach to {} at {}", output::bold(action), self.address()))?;
        }
        Ok(address.is_some())
    }
}

/// The Node.js action that `wanted` names, with or without its package. Empty stands for the only one.
pub(super) fn select(project: &Project, wanted: &str) -> Result<String, Error> {
    let mut all: Vec<&str> = project.actions().filter(|it| it.kind.starts_with("nodejs")).map(|it| it.name).collect();
    all.retain(|name| !project.entities.iter().any(|entity| entity.name == *name && entity.app().is_some()));
    let fits = |name: &&str| wanted.is_empty() || name.rsplit('/').next() == Some(wanted);
    let matching: Vec<&str> = all.iter().copied().filter(fits).collect();
    let problem = match matching.as_slice() {
        _ if all.contains(&wanted) => return Ok(wanted.to_owned()),
        [only] => return Ok((*only).to_owned()),
        _ if all.is_empty() => {
            "--inspect needs a Node.js action, and the project has none; it does not open apps".to_owned()
        }
        [] => format!("--inspect: `{wanted}` is not a Node.js action of the project; choose one of {}", all.join(", ")),
        several => format!("choose the action to debug with --inspect ACTION: {}", several.join(", ")),
    };
    Err(Error::Failed(output::clean(&problem).into_owned()))
}

/// The address in `ws://127.0.0.1:PORT/ID`. The relay forwards to nothing but loopback.
fn inspector_address(url: &str) -> Option<SocketAddr> {
    let (port, _) = url.strip_prefix("ws://127.0.0.1:")?.split_once('/')?;
    Some((Ipv4Addr::LOCALHOST, port.parse().ok()?).into())
}
