//! The gateway call totals and recent responses of a shard.

use std::sync::Arc;

use protocol::{
    api_usage::{CallTotals, Interval, LoggedResponse, Series},
    names::EntityName,
};

use super::define::{DAYS, DaySpace, KeySpace, day_space};
use crate::keys::{KeyReader, KeyWriter};

/// A period of a namespace's gateway calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiPeriod {
    pub namespace: EntityName,
    pub minutes: u32,
    /// Since the epoch.
    pub first_minute: u32,
}

impl ApiPeriod {
    pub fn containing(namespace: &EntityName, interval: Interval, minute: u32) -> Self {
        Self { namespace: namespace.clone(), minutes: interval.minutes(), first_minute: interval.start_of(minute) }
    }

    fn write<'a>(&self, out: &'a mut KeyWriter) -> &'a mut KeyWriter {
        out.text(self.namespace.as_str()).u32(self.minutes).u32(self.first_minute)
    }

    fn read(from: &mut KeyReader<'_>) -> Option<Self> {
        Some(Self { namespace: from.name()?, minutes: from.u32()?, first_minute: from.u32()? })
    }
}

day_space!(
    /// The sequence number of the last batch of gateway calls from each writer.
    ApiBatches = 0x30: (writer: u64) => u64, |out| out.u64(*writer), |from, day| (day, from.u64()?));
day_space!(
/// Totals of gateway calls.
ApiTotals = 0x31: (period: ApiPeriod, series: Series) => CallTotals,
|out| period.write(out).text(&series.api).text(&series.operation)
    .u8(series.key.is_some().into()).u64(series.key.unwrap_or(0)),
|from, day| (day, ApiPeriod::read(from)?, Series {
    api: from.text()?.into(),
    operation: from.text()?.into(),
    key: (from.u8()? == 1).then_some(from.u64()?),
}));
day_space!(
    /// The number of series in [`ApiTotals`].
    ApiSeriesCounts = 0x32: (period: ApiPeriod) => u64,
    |out| period.write(out), |from, day| (day, ApiPeriod::read(from)?));
day_space!(
    /// Ring buffers of recent responses. Each API has one for successes and one for failures.
    ApiResponses = 0x33: (namespace: EntityName, api: Arc<str>, failed: bool, slot: u32) => LoggedResponse,
    |out| out.text(namespace.as_str()).text(api).u8((*failed).into()).u32(*slot),
    |from, day| (day, from.name()?, from.text()?.into(), from.u8()? == 1, from.u32()?));
day_space!(
    /// The number of responses written to each ring.
    ApiResponseCounts = 0x34: (namespace: EntityName, api: Arc<str>, failed: bool) => u64,
    |out| out.text(namespace.as_str()).text(api).u8((*failed).into()),
    |from, day| (day, from.name()?, from.text()?.into(), from.u8()? == 1));

/// Prefix of the [`ApiTotals`] of a period.
pub fn api_period_prefix(day: u32, period: &ApiPeriod) -> Vec<u8> {
    let mut out = KeyWriter::new(DAYS);
    period.write(out.u32(day).u8(ApiTotals::SUB));
    out.finish()
}

/// Prefix of the [`ApiResponses`] of a namespace, or of one of its APIs.
pub fn api_responses_prefix(day: u32, namespace: &EntityName, api: Option<&str>) -> Vec<u8> {
    let mut out = KeyWriter::new(DAYS);
    out.u32(day).u8(ApiResponses::SUB).text(namespace.as_str());
    if let Some(api) = api {
        out.text(api);
    }
    out.finish()
}
