//! Feeds: the mechanism in `lifecycle` and `chaos`, and each source against its real server.

mod alarms;
mod chaos;
mod couchdb;
pub(crate) mod deploy;
mod github;
mod kafka;
mod lifecycle;
mod missed_ticks;
mod mqtt;
mod ordered;
pub(crate) mod owners;
mod postgres;
mod rules;
mod s3;
mod secrets;
pub(crate) mod webhook;
