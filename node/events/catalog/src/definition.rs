//! How a built-in package is declared. `packages/utils.rs` is a complete example.
//!
//! A declaration becomes stored entities with the annotations that clients print. It binds no default parameters:
//! functions and sources apply their own. The parameters of feeds and connections are declared in `whisp_public_api`.

use futures_util::future::LocalBoxFuture;
pub(crate) use whisp_public_api::packages::Parameter;

pub(crate) use crate::call::{Call, Failure, Outcome};

/// A shared package of `/whisk.system`.
pub(crate) struct Package {
    pub name: &'static str,
    pub description: &'static str,
    /// The parameters that a binding usually sets.
    pub parameters: &'static [Parameter],
    pub actions: &'static [Action],
}

pub(crate) struct Action {
    pub name: &'static str,
    pub description: &'static str,
    pub parameters: &'static [Parameter],
    /// A JSON object.
    pub sample_input: &'static str,
    /// A JSON object: the result, or for a feed the payload of a fire.
    pub sample_output: &'static str,
    pub run: Run,
}

/// What an invocation of an [`Action`] does.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Passes the lifecycle event to the source that lists `package/action`. The action gets the `feed` annotation.
    Feed,
    /// Returns the arguments byte for byte.
    Echo,
    /// Calls an async function, written `Run::Function(|call| Box::pin(name(call)))`.
    ///
    /// It runs in a sandboxed worker, on a single-threaded runtime with a blocking pool. A worker serves one action for
    /// one namespace, one call at a time, with 128 MB of memory, and is killed if a call takes more than 60 s.
    Function(fn(Call) -> LocalBoxFuture<'static, Outcome>),
}
