//! Several nodes in one process.

pub mod levels;
mod links;
