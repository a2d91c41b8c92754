//! The image of deploy/Dockerfile and the cluster of deploy/compose.

pub mod engine;
mod slow;
