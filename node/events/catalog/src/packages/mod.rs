//! The built-in packages, one module each.

mod alarms;
mod cloudant;
mod github;
mod incidents;
mod messaging;
mod mqtt;
mod postgres;
mod s3;
mod samples;
mod slack;
mod state;
mod utils;
mod weather;
mod webhook;
mod websocket;

use crate::definition::{Action, Package};

pub(crate) static ALL: [&Package; 15] = [
    &alarms::PACKAGE,
    &cloudant::PACKAGE,
    &github::PACKAGE,
    &incidents::PACKAGE,
    &messaging::PACKAGE,
    &mqtt::PACKAGE,
    &postgres::PACKAGE,
    &s3::PACKAGE,
    &samples::PACKAGE,
    &slack::PACKAGE,
    &state::PACKAGE,
    &utils::PACKAGE,
    &weather::PACKAGE,
    &webhook::PACKAGE,
    &websocket::PACKAGE,
];

/// The action at `path`, such as `utils/echo`.
pub(crate) fn find(path: &str) -> Option<(&'static Package, &'static Action)> {
    let (package, action) = path.split_once('/')?;
    let package = ALL.into_iter().find(|candidate| candidate.name == package)?;
    Some((package, package.actions.iter().find(|candidate| candidate.name == action)?))
}
