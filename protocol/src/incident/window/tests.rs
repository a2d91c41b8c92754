use super::{super::IncidentKind, *};

/// An action with the default threshold.
#[derive(Default)]
struct Watched {
    window: CallWindow,
    incident: Incident,
}

impl Watched {
    /// Commits `calls`, in which `x` is a failure.
    fn add(&mut self, second: u64, calls: &str) {
        let failures = calls.find('x').zip(calls.rfind('x')).map(|(first, last)| CallFailures {
            count: calls.matches('x').count() as u64,
            first_ms: second * 1000,
            earlier_successes: first as u64,
            later_successes: (calls.len() - last - 1) as u64,
            cause: "no".to_owned(),
            activation: None,
            threshold: FailureThreshold::default(),
        });
        let key = IncidentKey::parse(IncidentKind::Calls, "shop/pay").unwrap();
        if let Some(new) = self.window.add(&DirectCalls { key, calls: calls.len() as u64, failures }, second * 1000) {
            new.add_to(&mut self.incident, second * 1000);
        }
    }

    fn has_recovered(&self, second: u64) -> bool {
        self.window.has_recovered(FailureThreshold::default(), second * 1000)
    }
}

fn after(batches: &[(u64, &str)]) -> Watched {
    let mut watched = Watched::default();
    batches.iter().for_each(|(second, calls)| watched.add(*second, calls));
    watched
}

#[test]
fn five_failures_and_a_tenth_within_five_minutes_open_an_incident() {
    let count = |batches: &[(u64, &str)]| after(batches).incident.count;
    assert_eq!(count(&[(0, "xxxx")]), 0);
    assert_eq!([45, 46].map(|successes| count(&[(0, &".".repeat(successes)), (200, "xxxxx")])), [5, 0]);
    assert_eq!([309, 310].map(|second| count(&[(0, "."), (9, "xxxx"), (second, "x")])), [5, 0]);

    let incident = after(&[(0, ".."), (20, "xxx"), (40, "xx"), (60, ".xx")]).incident;
    assert_eq!((incident.count, incident.since_ms), (7, 20_000));
    assert_eq!(incident.message, "7 of 10 calls failed within 5 minutes. The latest: no");
}

#[test]
fn successes_end_an_outage_and_silence_does_not() {
    let mut watched = after(&[(0, "....................xxxxx")]);
    assert!(!watched.has_recovered(100_000));
    watched.add(5, "..");
    assert_eq!([299, 300].map(|second| watched.has_recovered(second)), [false, true]);
    watched.add(6, ".");
    assert_eq!([9, 10].map(|second| watched.has_recovered(second)), [false, true]);
}

#[test]
fn a_busy_action_recovers_despite_its_usual_failures() {
    let mut watched = after(&[(0, &"x".repeat(5000))]);
    let recovered = [10, 20, 30].map(|second| {
        watched.add(second, &(".".repeat(99) + "x"));
        watched.has_recovered(second)
    });
    assert_eq!(recovered, [false, false, true]);
}

#[test]
fn a_healthy_node_does_not_hide_a_failing_one() {
    let mut watched = Watched::default();
    for second in (0..600).step_by(5) {
        watched.add(second, &".".repeat(800));
        assert!(second == 0 || !watched.has_recovered(second), "{second}");
        watched.add(second + 1, &"x".repeat(100));
    }
    assert_eq!(watched.window.slots.len(), 31);
}

#[test]
fn a_steady_rate_does_not_flap_in_an_hour() {
    let mut random = 1_u64;
    for (percent, calls) in [10, 20, 30].into_iter().flat_map(|percent| [2, 10, 200].map(|calls| (percent, calls))) {
        let mut watched = Watched::default();
        for second in (0..3600).step_by(5) {
            let call = |_| {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                if (random >> 33) % 100 < percent { 'x' } else { '.' }
            };
            watched.add(second, &(0..calls).map(call).collect::<String>());
            assert!(!(watched.incident.is_open() && watched.has_recovered(second + 4)), "{percent} {calls} {second}");
        }
        assert!(watched.incident.is_open());
    }
}
