//! The released entry points of [`Node`].

use super::{
    admin::Admin,
    config::{Config, Settings},
};
use crate::node::{Node, NodeError};

impl Node {
    /// Runs a node until SIGINT or SIGTERM, then drains it. After a disk failure the node stops on its own, because it
    /// cannot write again until it restarts.
    ///
    /// # Errors
    /// [`NodeError`] if it does not start, or its disk failed.
    pub fn run(config: Config) -> Result<(), NodeError> {
        Self::run_with(config.into())
    }

    /// Like [`Node::run`], with all settings.
    ///
    /// # Errors
    /// As [`Node::run`].
    pub fn run_with(settings: Settings) -> Result<(), NodeError> {
        Self::serve(settings.into_complete())
    }

    /// Starts everything and returns once requests are served. Runs on an actix system.
    ///
    /// # Errors
    /// [`NodeError`]; nothing is left running.
    pub async fn start(config: Config) -> Result<Self, NodeError> {
        Self::start_with(config.into()).await
    }

    /// Like [`Node::start`], with all settings.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_with(settings: Settings) -> Result<Self, NodeError> {
        Self::launch(settings.into_complete()).await
    }

    /// The admin operations, for programs that embed a node.
    pub fn admin(&self) -> &Admin {
        self.released_admin.get_or_init(|| Admin::of(&self.admin))
    }
}
