//! Cron patterns, and the schedules of apps. A node and a deploying client both validate them here.
//!
//! The crate is internal.

mod app_schedule;
mod aws;
mod field;
mod pattern;

pub use self::{
    app_schedule::{AppSchedule, DeclaredSchedules, MAX_SCHEDULES_PER_APP, ScheduleSettings, check_cron},
    pattern::{CronDialect, Pattern, expand, has_seconds, known_time_zone, month_warning, time_zone},
};

/// The start of a user's `text`, for a message.
pub fn shorten(text: &str) -> String {
    const MAX_CHARACTERS: usize = 200;
    match text.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
