//! Feed metrics. They are labelled by source, never by feed, so their number is fixed.

use std::{collections::HashMap, sync::Arc};

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use whisp_base::{clock, metrics::list};

use crate::{host::Counts, monitor::State, source::Source, sources};

type Labels<const N: usize> = [(&'static str, &'static str); N];

pub(crate) struct Metrics(HashMap<&'static str, Arc<SourceMetrics>>);

pub(crate) struct SourceMetrics {
    /// In the order of [`State::ALL`].
    states: [Gauge; State::ALL.len()],
    pub lag: Gauge,
    pub duplicates: Counter,
    /// Includes the deliveries that a webhook has refused.
    pub without_rules: Counter,
    fired: Counter,
    failed: Counter,
    gaps: Counter,
    errors: Counter,
    last_error: Gauge,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Self {
        let (states, events) = (Family::<Labels<2>, Gauge>::default(), Family::<Labels<2>, Counter>::default());
        let (lags, last_errors) = (Family::<Labels<1>, Gauge>::default(), Family::<Labels<1>, Gauge>::default());
        let errors = Family::<Labels<1>, Counter>::default();
        let of_source = |source: &&dyn Source| {
            let label = ("source", source.name());
            let outcome = |outcome| events.get_or_create_owned(&[label, ("outcome", outcome)]);
            let metrics = SourceMetrics {
                states: State::ALL.map(|state| states.get_or_create_owned(&[label, ("state", state.name())])),
                lag: lags.get_or_create_owned(&[label]),
                duplicates: outcome("duplicate"),
                fired: outcome("fired"),
                without_rules: outcome("no_rules"),
                failed: outcome("failed"),
                gaps: outcome("gap"),
                errors: errors.get_or_create_owned(&[label]),
                last_error: last_errors.get_or_create_owned(&[label]),
            };
            (source.name(), Arc::new(metrics))
        };
        let metrics = Self(sources::ALL.iter().map(of_source).collect());
        list::FEEDS.register(registry, states);
        list::FEED_LAG.register(registry, lags);
        list::FEED_EVENTS.register(registry, events);
        list::FEED_ERRORS.register(registry, errors);
        list::FEED_LAST_ERROR.register(registry, last_errors);
        metrics
    }

    /// `source` is one of [`sources::ALL`].
    pub fn of(&self, source: &dyn Source) -> &Arc<SourceMetrics> {
        &self.0[source.name()]
    }
}

impl SourceMetrics {
    pub fn feeds(&self, state: State) -> &Gauge {
        &self.states[state as usize]
    }

    pub fn committed(&self, counts: Counts) {
        self.fired.inc_by(counts.fired.into());
        self.without_rules.inc_by(counts.without_rules.into());
        self.failed.inc_by(counts.failed.into());
        self.gaps.inc_by(counts.gaps.into());
    }

    pub fn error(&self) {
        self.errors.inc();
        self.last_error.set((clock::unix_ms() / 1000).cast_signed());
    }
}
