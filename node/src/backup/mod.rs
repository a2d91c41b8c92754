//! Backs up a cluster to one file and restores it as a new cluster. See [`raft_store::backup`] for the file format and
//! decision 0015 for the design.
//!
//! | module | job |
//! | --- | --- |
//! | `take`, `offline` | reading a running cluster, or a stopped node |
//! | `encrypted` | encrypting a backup on its way to a client |
//! | `code` | the code, dependency layers and toolchain packages that both need |
//! | `schedule` | periodic backups to a directory or a bucket |
//! | `restore` | verifying a file, and building a data directory from it |
//! | `first_start` | what the first node needs before it may use that directory |

mod code;
mod encrypted;
mod first_start;
pub(crate) mod offline;
mod restore;
pub(crate) mod schedule;
mod take;

pub(crate) use self::{
    first_start::FirstStart,
    restore::{restore_with, verify},
    schedule::problem,
};
pub use self::{
    restore::{RestoreError, UNFINISHED, restore},
    take::Source,
};
