//! The cluster token. `member.rs` keeps this node's tokens, and `rotation.rs` takes all members to a new one.

mod member;
mod rotation;

pub use self::rotation::RotateError;
pub use crate::membership::tokens::UNFINISHED;

/// A shorter token could be guessed.
pub const MIN_LENGTH: usize = 16;
