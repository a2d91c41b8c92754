//! Reads the counts of calls, in pages that each take a few milliseconds.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    call_stats::{CallAnswer, CallCounts, CallQuery, CallSummary, Callee, OTHER, Period, SummaryPage, SummaryQuery},
};

use crate::{
    apply::{self, ReadState, activations::rules, after_prefix, has_prefix, scan_prefix},
    error::StoreError,
    key_spaces::{CallRows, CalleeTotals, CountedSince, KeySpace, callee_totals_prefix, period_prefix},
};

/// A page of a summary ends with the period in which it reaches this many rows and seeks.
const SUMMARY_READS: usize = 10_000;
const PAGE_TOTALS: usize = 500;

pub(crate) fn answer(
    state: &impl ReadState,
    namespace: &EntityName,
    query: CallQuery,
) -> Result<CallAnswer, StoreError> {
    match query {
        CallQuery::Summary { first, last, query } => {
            summary(state, namespace, first, last, &query).map(CallAnswer::Summary)
        }
        CallQuery::Totals { after } => totals(state, namespace, after).map(CallAnswer::Totals),
    }
}

fn summary(
    state: &impl ReadState,
    namespace: &EntityName,
    first: Period,
    last: Period,
    query: &SummaryQuery,
) -> Result<SummaryPage, StoreError> {
    let names: Vec<&str> = [namespace.as_str()].into_iter().chain(query.name.as_deref()).collect();
    let mut periods = (first.0..=last.0).map(Period);
    let mut summary = CallSummary::default();
    let mut reads = 0;
    while reads < SUMMARY_READS
        && let Some(period) = periods.next()
    {
        reads += 1;
        scan_prefix(state, &period_prefix(CallRows::NUMBER, period, &names), &mut |key, value| {
            reads += 1;
            summary.add(query, period.start_ms(), apply::key::<CallRows>(key)?, &apply::value::<CallRows>(value)?);
            Ok(ControlFlow::Continue(()))
        })?;
        let others = period_prefix(CallRows::NUMBER, period, &[namespace.as_str(), OTHER]);
        summary.has_overflowed |= has_prefix(state, &others)?;
    }
    let counted_since_ms = match rules(state)?.counts_calls {
        true => apply::get::<CountedSince>(state, &())?.unwrap_or(0),
        false => u64::MAX,
    };
    Ok(SummaryPage { summary, next: periods.next(), counted_since_ms })
}

fn totals(
    state: &impl ReadState,
    namespace: &EntityName,
    after: Option<Callee>,
) -> Result<Vec<(Callee, CallCounts)>, StoreError> {
    let prefix = callee_totals_prefix(namespace);
    let resume = after.map(|callee| after_prefix(&CalleeTotals::key(&(namespace.clone(), callee))));
    let mut page = Vec::new();
    state.scan(resume.as_ref().unwrap_or(&prefix), &after_prefix(&prefix), &mut |key, value| {
        page.push((apply::key::<CalleeTotals>(key)?.1, apply::value::<CalleeTotals>(value)?.counts));
        Ok(if page.len() < PAGE_TOTALS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(page)
}
