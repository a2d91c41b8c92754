//! The program `whisp`: the server, or without the feature `server` only the client.

use std::process::ExitCode;

#[cfg(not(feature = "server"))]
fn main() -> ExitCode {
    whisp_cli::run(std::env::args_os())
}

#[cfg(feature = "server")]
fn main() -> ExitCode {
    // Workers come first: they need no node state, and some must stay single-threaded.
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    if let Some(code) = node::workers::run(&arguments) {
        return code;
    }
    node::cli::run(std::env::args_os())
}
