//! The measure of a paused container.

/// What a paused container takes from its host.
#[derive(Debug, Clone, Copy)]
pub struct Footprint {
    /// Memory, in bytes.
    pub memory: u64,
    /// How many such containers the host has addresses and process IDs for.
    pub max_containers: u64,
}
