//! The program `whisp`.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Workers come first: they need no node state, and some must stay single-threaded.
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    if let Some(code) = node::workers::run(&arguments) {
        return code;
    }
    node::cli::run(std::env::args_os())
}
