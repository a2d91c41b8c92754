//! What calls leave behind.
//!
//! A module uses only those in earlier rows. The test in `layering.rs` checks the code against this table.
//!
//! | module | job |
//! | --- | --- |
//! | [`web`] | what a record says about the response to a web request |
//! | [`logs`] | the output of apps, of idle containers and of running activations |
//! | [`usage`] | metering, counting calls, and usage reports |
//! | [`activations`] | records, their metrics, and dead letters |

pub mod activations;
#[cfg(test)]
mod layering;
pub mod logs;
pub mod usage;
pub mod web;
