//! The built-in sources.

pub mod alarms;
mod broker;
pub mod couchdb;
pub(crate) mod credentials;
pub mod github;
pub mod incidents;
pub mod kafka;
pub mod mqtt;
pub mod postgres;
pub mod s3;
pub mod state;
pub mod webhook;

use crate::{app_schedules::ScheduleSource, source::Source};

pub(crate) static ALL: [&dyn Source; 11] = [
    &alarms::Alarms,
    &couchdb::CouchDb,
    &github::GitHub,
    &incidents::IncidentSource,
    &kafka::Kafka,
    &mqtt::Mqtt,
    &postgres::Postgres,
    &s3::S3,
    &ScheduleSource,
    &state::State,
    &webhook::Webhook,
];
