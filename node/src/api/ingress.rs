//! The requests of visitors: to apps, the gateway's APIs, web actions, webhooks and the dashboard.

pub(super) mod apps;
mod closed;
mod cookies;
pub(super) mod dashboard;
pub(super) mod error_page;
pub(super) mod gateway;
pub(super) mod hooks;
pub(super) mod identity;
pub(super) mod plain_http;
pub(super) mod request_log;
pub(super) mod web;
