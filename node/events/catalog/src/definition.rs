//! How a built-in package is declared. `packages/utils.rs` is a complete example.
//!
//! A declaration becomes stored entities with the annotations that clients print. It binds no default parameters:
//! functions and sources apply their own.

use futures_util::future::LocalBoxFuture;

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

/// An element of the `parameters` annotation. It enforces nothing, but a feed warns of inputs that have none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    pub name: &'static str,
    pub description: &'static str,
    pub required: bool,
    pub bind_time: bool,
    pub secret: bool,
}

impl Parameter {
    pub(crate) const fn required(name: &'static str, description: &'static str) -> Self {
        Self { required: true, ..Self::optional(name, description) }
    }

    pub(crate) const fn optional(name: &'static str, description: &'static str) -> Self {
        Self { name, description, required: false, bind_time: false, secret: false }
    }

    /// Marks a parameter that is usually set in a package binding.
    pub(crate) const fn bind_time(self) -> Self {
        Self { bind_time: true, ..self }
    }

    /// Marks a credential. If the action or its package declares it, its value is removed from a [`Failure`].
    pub(crate) const fn secret(self) -> Self {
        Self { secret: true, ..self }
    }
}
