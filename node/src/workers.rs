//! The hidden subcommands that a node runs as child processes, mostly in sandboxes.

use std::process::ExitCode;

/// Runs the worker that `arguments` (without the program's name) ask for, if any.
pub fn run(arguments: &[String]) -> Option<ExitCode> {
    match arguments.split_first()? {
        (command, _) if command == whisp_feeds::CONNECTOR_COMMAND => Some(whisp_feeds::connector_main()),
        (command, _) if command == whisp_catalog::WORKER_COMMAND => Some(whisp_catalog::worker_main()),
        (command, _) if command == whisp_egress::FETCH_COMMAND => Some(whisp_egress::fetch_main()),
        (command, _) if command == whisp_egress::POST_COMMAND => Some(whisp_egress::post_main()),
        (command, _) if command == whisp_images::PULL_COMMAND => Some(whisp_images::pull_main()),
        (command, rest) if command == whisp_images::unpack::COMMAND => Some(whisp_images::unpack::main(rest)),
        (command, _) if command == protocol::toolchain::worker::COMMAND => Some(whisp_toolchains::worker_main()),
        _ => whisp_containers::runtime::run_helper(arguments),
    }
}
