//! The program `whisp`.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Container helpers come first: they must stay single-threaded and need no node state.
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    if let Some(code) = node::runtime::run_helper(&arguments) {
        return code;
    }
    node::cli::run(std::env::args_os())
}
