//! Adapters between the released Rust items and the types that replace them.

pub(crate) mod kind_prefixes;
