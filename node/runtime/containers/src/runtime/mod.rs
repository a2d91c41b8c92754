//! The action-proxy protocol between the node and the runtime inside a container.
//!
//! [`proxy_client`] sends a request and reports how far it got, [`outcome`] maps that to an activation response, and
//! [`whisp_base::http1`] parses HTTP framing. In between, `error_mask` removes secrets from errors. [`zygote`] controls
//! the Python fork server.
//!
//! [`whisp_jobs`] has the programs of the `whisp` binary that run *inside* sandboxes: see [`run_helper`].

use std::process::ExitCode;

mod busy_poll;
pub(crate) mod connection;
pub mod error_mask;
pub mod outcome;
pub mod proxy_client;
mod socket;
pub mod zygote;

pub use outcome::{InitVerdict, RunVerdict, classify_init, classify_run};
pub use proxy_client::{Answer, AnswerBody, AnswerLimits, CallOutcome, Endpoint, Observed, ProxyConnection};
pub use whisp_jobs::{archive, launch_exec};

/// Runs the program that `arguments` (without the binary's own name) ask for, if it is one of those that run inside
/// containers. `main` calls it before anything else: such a process must not set up a node's threads.
pub fn run_helper(arguments: &[String]) -> Option<ExitCode> {
    match arguments.split_first() {
        Some((program, _)) if program == whisp_sandbox::INIT_COMMAND => Some(whisp_sandbox::init_main()),
        Some((program, _)) if program == whisp_sandbox::MOUNT_COMMAND => Some(whisp_sandbox::mount_main()),
        Some((program, rest)) if program == "unpack" => Some(archive::main(rest)),
        Some((program, _)) if program == whisp_jobs::COMMAND => Some(whisp_jobs::main()),
        Some((program, rest)) if program == "launch-exec" => Some(launch_exec::main(rest)),
        _ => None,
    }
}
