//! Backs up a cluster to one file and restores it as a new cluster. See [`raft_store::backup`] for the file format and
//! decision 0015 for the design.

mod restore;
mod take;

pub use self::{
    restore::{RestoreError, UNFINISHED, restore},
    take::Source,
};
