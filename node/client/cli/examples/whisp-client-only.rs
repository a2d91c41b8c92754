//! `whisp` without its feature `server`, so that one build gives the tests both programs.

fn main() -> std::process::ExitCode {
    whisp_cli::run(std::env::args_os())
}
