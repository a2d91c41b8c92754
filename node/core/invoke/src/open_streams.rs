//! Counts the WebSockets and event streams of apps that are open on this node.

use std::collections::HashMap;

use parking_lot::Mutex;
use protocol::{EntityName, FullyQualifiedName};

/// The open streams, by namespace and app.
#[derive(Default)]
pub struct OpenStreams(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    all: usize,
    namespaces: HashMap<EntityName, HashMap<FullyQualifiedName, usize>>,
}

impl OpenStreams {
    pub fn open(&self, app: &FullyQualifiedName, max: usize) -> bool {
        let mut counts = self.0.lock();
        let own: usize = counts.namespaces.get(&app.path.namespace).map_or(0, |apps| apps.values().sum());
        if counts.all >= max || own >= max.div_ceil(2) {
            return false;
        }
        counts.all += 1;
        *counts.namespaces.entry(app.path.namespace.clone()).or_default().entry(app.clone()).or_default() += 1;
        true
    }

    pub fn close(&self, app: &FullyQualifiedName) {
        let mut counts = self.0.lock();
        counts.all -= 1;
        let Some(apps) = counts.namespaces.get_mut(&app.path.namespace) else { return };
        match apps.get_mut(app) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(apps.remove(app)),
        }
        if apps.is_empty() {
            counts.namespaces.remove(&app.path.namespace);
        }
    }

    pub fn of(&self, app: &FullyQualifiedName) -> usize {
        self.0.lock().namespaces.get(&app.path.namespace).and_then(|apps| apps.get(app).copied()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_gets_half_of_the_streams() {
        let streams = OpenStreams::default();
        let [a1, a2, b, c] = ["a/1", "a/2", "b/1", "c/1"].map(|name| FullyQualifiedName::parse(name).unwrap());
        assert_eq!([&a1, &a2, &a1, &b, &b, &c].map(|app| streams.open(app, 4)), [true, true, false, true, true, false]);
        streams.close(&b);
        assert_eq!((streams.of(&b), streams.open(&c, 4)), (1, true));
        [&a1, &a2, &b, &c].into_iter().for_each(|app| streams.close(app));
        let counts = streams.0.lock();
        assert_eq!((counts.all, counts.namespaces.len()), (0, 0));
    }
}
