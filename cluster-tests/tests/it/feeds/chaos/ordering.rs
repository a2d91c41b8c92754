//! An action that sometimes fails copies a changing table while nodes are killed. Only an ordered rule keeps it equal.

mod changes;
mod slow;
