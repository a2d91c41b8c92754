//! `whisp dev` on a throwaway node, which needs Linux.
//!
//! | Module | Job |
//! | --- | --- |
//! | `scratch` | The temporary directory and its lock |
//! | `ports` | Loopback ports |
//! | `node`, `supervisor` | The node, and the process that cleans up after it |
//! | `state` | The key-value state, which outlives the node |
//! | `apps` | Host names, ports and workers of apps on this node |
//! | `env_files` | Variables and secrets from `.env` |
//! | `inspect`, `relay` | The debugger |
//! | `libraries` | The stock libraries, which outlive the node |
//! | `target` | What a session does differently on this node |
//!
//! Nothing here reads `.wskprops` or the client's variables, so no request can reach the user's configured host.

mod apps;
mod env_files;
mod inspect;
mod libraries;
mod node;
mod ports;
mod relay;
mod scratch;
mod state;
mod supervisor;
mod target;

use std::path::Path;

use whisp_client::{Client, output};

use self::{
    inspect::Inspector,
    node::{Access, Node},
    scratch::Scratch,
    state::StateFile,
    target::LocalTarget,
};
use super::{Arguments, LocalNode, ReadState, session::Session, signals};
use crate::{Error, host::Host, init::shell_word};

const API_PORT: u16 = 3233;
const DASHBOARD_PORT: u16 = 3280;
/// Where Chrome and VS Code look for Node.js.
const INSPECT_PORT: u16 = 9229;

/// The client's variables that take precedence over the file in `WSK_CONFIG_FILE`.
const OVERRIDING_VARIABLES: [&str; 5] = ["WHISK_APIHOST", "WHISK_AUTH", "WHISP_APIHOST", "WHISP_AUTH", "WHISP_CONTEXT"];

pub(super) fn run(mut arguments: Arguments, LocalNode { read_state, remove_cgroups }: LocalNode) -> Result<(), Error> {
    if let Some(path) = arguments.supervise {
        return supervisor::run(&Scratch { path, remove_cgroups }, read_state);
    }
    let directory;
    (arguments.files, directory) = arguments.files.or_app()?;
    let directory = directory.canonicalize().map_err(|error| Error::io("open", &directory, error))?;
    let scratch = Scratch::of(&directory, remove_cgroups)?;
    if arguments.env { print_environment(&scratch) } else { develop(&arguments, &directory, &scratch, read_state) }
}

fn develop(arguments: &Arguments, directory: &Path, scratch: &Scratch, read_state: ReadState) -> Result<(), Error> {
    // An invalid manifest is reported once the node runs, and can then be fixed.
    if let Some(wanted) = &arguments.inspect
        && let Ok(local) = env_files::load(&arguments.files, directory).0
    {
        inspect::select(&local.project, wanted)?;
    }
    if arguments.install_libraries {
        libraries::install(&env_files::load(&arguments.files, directory).0?.project)?;
    }

    let lock = scratch.claim(|| state::save_or_warn(scratch, read_state))?;
    // The first error is the one to report.
    let (options, inspector) = node_options(arguments).inspect_err(|_| drop(scratch.remove()))?;
    let mut node = Node::spawn(scratch.clone(), lock, &options, read_state)?;
    let stopper = node.stopper();
    // Stopping the node also ends any request that the main thread is waiting for. The supervisor needs no help to
    // clean up, so a second signal exits at once.
    signals::on_stop(move || {
        if !stopper.stop() {
            std::process::exit(signals::INTERRUPTED);
        }
    })
    .map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")))?;

    let served = node.wait_until_ready().and_then(|access| {
        let client = Client::new(&access.host, &access.key)?;
        let restored_keys = restore_state(arguments, directory, scratch, &client)?;
        // From here on, other terminals reach the node.
        scratch::write_private(&scratch.properties(), &format!("APIHOST={}\nAUTH={}\n", access.host, access.key))?;
        print_banner(arguments, &access, scratch, inspector.as_ref(), restored_keys)?;
        let target = LocalTarget::new(&mut node, &arguments.files, directory, inspector);
        Session::new(Host::connect(client)?, target, arguments).run()
    });
    if node.is_stopping() { Ok(()) } else { served }
}

/// Returns the number of keys.
fn restore_state(arguments: &Arguments, directory: &Path, scratch: &Scratch, client: &Client) -> Result<usize, Error> {
    match StateFile::of(directory) {
        Ok(file) => {
            if arguments.reset_state {
                file.remove()?;
            }
            file.restore(client, scratch)
        }
        Err(cause) => {
            output::warning(format_args!("state is not kept between runs: {cause}"));
            Ok(0)
        }
    }
}

fn node_options(arguments: &Arguments) -> Result<(node::Options, Option<Inspector>), Error> {
    // All three listen at once, so that they differ. The first two are closed again for the node to take.
    let api = ports::listen("--port", arguments.port, API_PORT)?;
    let dashboard = ports::listen("--dashboard-port", arguments.dashboard_port, DASHBOARD_PORT)?;
    let inspector = arguments
        .inspect
        .clone()
        .map(|wanted| Inspector::start(wanted, ports::listen("--inspect-port", arguments.inspect_port, INSPECT_PORT)?));
    // Another process could take a port in between, so the node picks its own if any will do.
    let port = |chosen, listener| if chosen == Some(0) { Ok(0) } else { ports::port_of(listener) };
    let options = node::Options {
        api_port: port(arguments.port, &api)?,
        dashboard_port: port(arguments.dashboard_port, &dashboard)?,
        inspect: inspector.is_some(),
        unsafe_no_sandbox: arguments.unsafe_no_sandbox,
        verbose: arguments.connection.verbose,
        runtimes: libraries::installed(),
    };
    Ok((options, inspector.transpose()?))
}

fn print_banner(
    arguments: &Arguments,
    access: &Access,
    scratch: &Scratch,
    inspector: Option<&Inspector>,
    restored_keys: usize,
) -> Result<(), Error> {
    if arguments.unsafe_no_sandbox {
        output::warning("actions run without a sandbox and can read and change all your files");
    }
    let mut rows = vec![("API", access.host.clone()), ("Dashboard", access.dashboard.clone())];
    rows.extend(inspector.map(|inspector| ("Debugger", inspector.address().to_string())));
    rows.push(("Client", environment(scratch)));
    if restored_keys > 0 {
        let keys = output::counted(restored_keys, "key");
        rows.push(("State", format!("{keys} from the last run; --reset-state starts without")));
    }
    for (label, value) in rows {
        output::line(&format!("{} {}", output::bold(&format!("{label:10}")), output::clean(&value)))?;
    }
    Ok(output::line("Save a file to redeploy. Ctrl-C stops the node and discards all but its state.\n")?)
}

/// Prints the commands even if no node runs, so that the user's next command cannot reach a real host by mistake.
fn print_environment(scratch: &Scratch) -> Result<(), Error> {
    if !scratch.properties().exists() {
        output::warning("`whisp dev` is not running for this project; start it in another terminal");
    }
    Ok(output::line(&environment(scratch))?)
}

fn environment(scratch: &Scratch) -> String {
    let set = OVERRIDING_VARIABLES.into_iter().filter(|name| std::env::var_os(name).is_some());
    // The client ignores an empty variable, and fish has `export` but no `unset`.
    let cleared: String = set.map(|name| format!(" {name}=")).collect();
    format!("export WSK_CONFIG_FILE={}{cleared}", shell_word(&scratch.properties()))
}
