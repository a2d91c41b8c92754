//! The built-in packages of `/whisk.system`.
//!
//! Their actions are stored entities of a reserved kind whose code is in this binary, so bindings, sequences, rules,
//! records and throttles treat them like any other action.
//!
//! | module | contents |
//! | --- | --- |
//! | `definition`, `packages` | how a package is declared, and the declarations |
//! | `entities`, `install` | the stored entities, and their installation and update |
//! | `backend`, `proxy` | containers of the reserved kind: tasks that answer `/init` and `/run` |
//! | `workers`, `wire`, `worker` | the node's side of a sandboxed worker, the messages, and the worker |
//! | `feed_inputs` | warnings about inputs that a feed does not declare |
//! | `call`, `http` | what built-in functions work with |

mod backend;
mod call;
mod definition;
mod entities;
mod feed_inputs;
mod http;
mod install;
mod packages;
mod proxy;
mod wire;
mod worker;
mod workers;

pub use backend::{Catalog, CatalogConfig, FeedLifecycle};
pub use install::{Deleted, install};
pub use worker::{WORKER_COMMAND, worker_main};

/// The namespace of the built-in packages.
const NAMESPACE: &str = "whisk.system";
