//! The flags of `whisp dev`, and which of them apply to a local node or to a remote host.

use std::{env, path::PathBuf};

use whisp_client::Connection;

use super::watch::{Method, Watch};
use crate::{ProjectFiles, deploy::Safety};

const PORT_VARIABLE: &str = "WHISP_DEV_PORT";
const DASHBOARD_PORT_VARIABLE: &str = "WHISP_DEV_DASHBOARD_PORT";
const INSPECT_PORT_VARIABLE: &str = "WHISP_DEV_INSPECT_PORT";

#[derive(clap::Args)]
// `-d` is wskdeploy's flag for the deployment file.
#[command(
    mut_arg("debug", |argument| argument.short(None)),
    mut_arg("json", |argument| argument.hide(true)),
    mut_arg("verbose", |argument| argument.help("Print the output of builds and the node's whole log, or with --remote each request"))
)]
pub struct Arguments {
    #[command(flatten)]
    pub(super) files: ProjectFiles,
    /// Start no node, and deploy every save to your host; NAMESPACE must be that of your key
    #[arg(long, value_name = "NAMESPACE", num_args = 0..=1, default_missing_value = "")]
    pub(super) remote: Option<String>,
    /// Port of the API; 0 picks any [default: 3233, or the next free one]
    #[arg(long, value_name = "PORT", env = PORT_VARIABLE)]
    pub(super) port: Option<u16>,
    /// Port of the dashboard; 0 picks any [default: 3280, or the next free one]
    #[arg(long, value_name = "PORT", env = DASHBOARD_PORT_VARIABLE)]
    pub(super) dashboard_port: Option<u16>,
    /// Let a debugger attach to a Node.js action; ACTION is optional if the project has only one
    #[arg(long, value_name = "ACTION", num_args = 0..=1, default_missing_value = "")]
    pub(super) inspect: Option<String>,
    /// Port for the debugger; 0 picks any [default: 9229, or the next free one]
    #[arg(long, value_name = "PORT", env = INSPECT_PORT_VARIABLE)]
    pub(super) inspect_port: Option<u16>,
    /// Store functions without first checking that they load
    #[arg(long)]
    no_check: bool,
    /// With --remote, go ahead even if work, data or manual changes would be lost
    #[arg(long)]
    force: bool,
    /// Poll the files for changes, for network file systems and shared folders
    #[arg(long)]
    poll: bool,
    /// First install the libraries of OpenWhisk's images, such as `openwhisk` and `requests`, for this and later runs
    #[arg(long)]
    pub(super) install_libraries: bool,
    /// Discard the key-value state that earlier runs of this project have kept
    #[arg(long, conflicts_with = "env")]
    pub(super) reset_state: bool,
    /// Run actions without a sandbox, with access to all your files
    #[arg(long)]
    pub(super) unsafe_no_sandbox: bool,
    /// Start nothing; print the shell commands that point the client to this project's `whisp dev`
    #[arg(long)]
    pub(super) env: bool,
    #[arg(long, hide = true)]
    pub(super) supervise: Option<PathBuf>,
    #[command(flatten)]
    pub(super) connection: Connection,
}

impl Arguments {
    /// Refuses a flag that would have no effect.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.connection.json {
            return Err("`whisp dev` prints only text; use --json with `whisp deploy` or `whisp logs`".to_owned());
        }
        match (&self.remote, self.local_flag(), self.remote_flag()) {
            (Some(_), Some(flag), _) => Err(format!("{flag} is for a local node, so it cannot be used with --remote")),
            (None, _, Some(flag)) => Err(format!("{flag} is for a remote host, so it needs --remote NAMESPACE")),
            _ => Ok(()),
        }
    }

    pub(super) fn safety(&self) -> Safety {
        // The container of a check would take the debugger's port.
        Safety::of_command(self.no_check || self.inspect.is_some())
    }

    /// A local node is temporary, so it only gets warnings.
    pub(super) fn accepts_losses(&self) -> bool {
        self.force || self.remote.is_none()
    }

    pub(super) fn watch(&self) -> Watch {
        Watch::new(if self.poll { Method::Polling } else { Method::Events })
    }

    fn local_flag(&self) -> Option<&'static str> {
        first_given(&[
            ("--port", is_from_flag(self.port, PORT_VARIABLE)),
            ("--dashboard-port", is_from_flag(self.dashboard_port, DASHBOARD_PORT_VARIABLE)),
            ("--inspect", self.inspect.is_some()),
            ("--inspect-port", is_from_flag(self.inspect_port, INSPECT_PORT_VARIABLE)),
            ("--install-libraries", self.install_libraries),
            ("--reset-state", self.reset_state),
            ("--unsafe-no-sandbox", self.unsafe_no_sandbox),
            ("--env", self.env),
            ("--supervise", self.supervise.is_some()),
        ])
    }

    fn remote_flag(&self) -> Option<&'static str> {
        let connection = &self.connection;
        first_given(&[
            ("--apihost", connection.apihost.is_some()),
            ("--context", connection.context.is_some()),
            ("--auth", connection.auth.is_some()),
            ("--apiversion", connection.apiversion.is_some()),
            ("--ca-file", connection.ca_file.is_some()),
            ("--insecure", connection.insecure),
            ("--cert", connection.client_cert.is_some()),
            ("--key", connection.client_key.is_some()),
            ("--debug", connection.debug),
            ("--force", self.force),
        ])
    }
}

fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    flags.iter().find(|(_, is_given)| *is_given).map(|(flag, _)| *flag)
}

/// A `variable` in the shell's profile is a default for local runs, and must not prevent remote ones.
fn is_from_flag(port: Option<u16>, variable: &str) -> bool {
    port.is_some() && port != env::var(variable).ok().and_then(|value| value.parse::<u16>().ok())
}
