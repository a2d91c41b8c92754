//! Settings with which tests change a node's behaviour. They exist only in builds with the feature `mistakes`, which
//! no release has. `./dev run` shares the tests' build, and removes these variables from its nodes' environment.

/// The value of the environment variable `WHISP_TEST_{name}`, if this build has test hooks.
pub fn value(name: &str) -> Option<String> {
    if cfg!(feature = "mistakes") { std::env::var(format!("WHISP_TEST_{name}")).ok() } else { None }
}
