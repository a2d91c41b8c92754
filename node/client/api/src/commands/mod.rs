//! The commands of `wsk`, one module for each noun.
//!
//! `values` parses `--param` and its relatives. `entity`, `listing` and `summary` print what the nouns have in common.
//! Scripts parse that output, so its wording and spacing are those of `wsk`, except on a terminal.
//! `update` merges what an update names into what is stored. `removal` and `reserved` refuse the names in it that have no effect.
//! `explain` rewords the host's refusals, and `suggest` finds what a mistyped name was meant for.

mod action;
pub mod activation;
pub mod api;
pub mod context;
mod dlq;
mod entity;
pub mod explain;
pub mod key;
mod listing;
pub mod login;
pub mod logs;
pub mod lookup;
pub mod map;
mod namespace;
mod package;
mod property;
pub mod removal;
pub mod reserved;
mod rule;
pub mod state;
pub mod stats;
pub mod suggest;
mod summary;
pub mod table;
mod trigger;
mod update;
mod values;
pub mod whoami;

use crate::Error;

/// A client command, with its own [`crate::Connection`].
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create, invoke and manage actions
    #[command(subcommand)]
    Action(Box<action::Command>),
    /// Show activations, their logs and their results
    #[command(subcommand)]
    Activation(Box<activation::Command>),
    /// Group actions and their parameters in packages
    #[command(subcommand)]
    Package(Box<package::Command>),
    /// Create and fire triggers, and attach feeds to them
    #[command(subcommand)]
    Trigger(Box<trigger::Command>),
    /// Connect triggers to actions
    #[command(subcommand)]
    Rule(Box<rule::Command>),
    /// Inspect, redrive and purge work that has used up its retries
    #[command(subcommand)]
    Dlq(Box<dlq::Command>),
    /// Route HTTP paths to web actions
    #[command(subcommand)]
    Api(Box<api::Command>),
    /// Show the key's namespace and its entities
    #[command(subcommand)]
    Namespace(Box<namespace::Command>),
    /// Show and change the host and key in .wskprops
    #[command(subcommand)]
    Property(Box<property::Command>),
    /// List the packages, actions, triggers and rules of the namespace
    List(Box<namespace::Get>),
    /// Show or follow the logs of activations
    Logs(Box<logs::Arguments>),
}

impl Command {
    /// Runs the command and prints its output.
    ///
    /// # Errors
    /// The caller passes the error to [`Error::report`] and exits with [`Error::exit_code`].
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::Action(command) => action::run(*command),
            Self::Activation(command) => activation::run(*command),
            Self::Package(command) => package::run(*command),
            Self::Trigger(command) => trigger::run(*command),
            Self::Rule(command) => rule::run(*command),
            Self::Dlq(command) => dlq::run(*command),
            Self::Api(command) => api::run(*command),
            Self::Namespace(command) => namespace::run(*command),
            Self::Property(command) => property::run(*command),
            Self::List(arguments) => arguments.run(),
            Self::Logs(arguments) => logs::run(*arguments),
        }
    }
}
