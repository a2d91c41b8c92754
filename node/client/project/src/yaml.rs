//! The client's YAML reader, and a writer for exports.

#[cfg(test)]
mod tests;
pub(crate) mod write;

pub(crate) use whisp_client::yaml::{Content, Entry, Node, parse, plain_value};
