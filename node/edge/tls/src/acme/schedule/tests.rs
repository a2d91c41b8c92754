use std::sync::LazyLock;

use protocol::{
    EntityName, Revision, codec,
    command::{MetaKey, MetaOp},
    document::Table,
};

use super::*;

const START: i64 = 1_000_000_000;
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const FAILED: OrderOutcome<'static> = OrderOutcome::Failed { error: "no DNS record", retry_at: None };
const ISSUED: OrderOutcome<'static> = OrderOutcome::Issued { renew_at: START + 60 * DAY };

static ACME: LazyLock<AcmeConfig> =
    LazyLock::new(|| AcmeConfig { directory: "ca".to_owned(), domains: Vec::new(), email: None, ca_file: None });

impl Schedule<'static> {
    fn empty() -> Self {
        let (names, states, buckets) = Default::default();
        Self { acme: &ACME, certificates_per_week: 50, names, states, buckets }
    }

    /// Claims `{namespace}0.{domain}` and so on.
    fn claim(&mut self, namespace: &str, count: usize, domain: &str) {
        let key = MetaKey::Document(Table::APP_HOSTS, String::new());
        let origin = NameOrigin::Label { namespace: EntityName::new(namespace).unwrap(), key };
        self.names.extend((0..count).map(|number| (format!("{namespace}{number}.{domain}"), origin.clone())));
    }

    fn apply(&mut self, txn: MetaTxn) {
        for op in txn.ops {
            let MetaOp::Put { key: MetaKey::Document(table, key), value, .. } = op else { panic!("{op:?}") };
            let (key, revision) = (key.strip_prefix("ca ").unwrap().to_owned(), Revision(1));
            if table == Bucket::TABLE {
                self.buckets.insert(key, Versioned { revision, value: codec::decode(&value).unwrap() });
            } else {
                self.states.insert(key, Versioned { revision, value: codec::decode(&value).unwrap() });
            }
        }
    }

    /// Places every order that is possible at `now`, and returns their names.
    fn order_all(&mut self, now: i64, outcome: OrderOutcome<'_>) -> Vec<String> {
        let mut ordered = Vec::new();
        while let NextStep::Order(name) = self.next_step(now) {
            let name = name.to_owned();
            let (txn, leased) = self.lease(&name, now);
            self.apply(txn);
            self.apply(self.settle(&self.limits(&name), outcome));
            self.states.get_mut(&name).unwrap().value = match outcome {
                OrderOutcome::Issued { renew_at } => {
                    DomainState { issued: Some(Issued::default()), next_order: renew_at, ..DomainState::default() }
                }
                OrderOutcome::Failed { error, .. } => leased.failed(error, None, now),
                OrderOutcome::Unknown => leased,
            };
            ordered.push(name);
        }
        ordered
    }
}

#[test]
fn a_registered_domain_gets_fifty_certificates_and_one_namespace_not_all_of_them() {
    let mut schedule = Schedule::empty();
    schedule.claim("a", 60, "apps.example.com");
    assert_eq!(schedule.order_all(START, ISSUED).len(), 40);
    schedule.claim("b", 20, "example.com");
    assert_eq!(schedule.order_all(START, ISSUED).len(), 10);
    let problem = schedule.problem("b9.example.com", START).unwrap();
    assert!(problem.contains("50 new certificates a week under example.com allows"), "{problem}");
    assert_eq!(schedule.next_step(START), NextStep::WaitUntil(START + 12_096));

    schedule.claim("a", 1, "example.org");
    schedule.apply(schedule.make_due("b0.example.com", START));
    assert_eq!(schedule.order_all(START, ISSUED), ["b0.example.com", "a0.example.org"]);
    schedule.claim("c", 1, "example.com");
    assert_eq!(schedule.order_all(START + 5 * HOUR, ISSUED), ["c0.example.com"]);
}

#[test]
fn failing_names_use_no_certificates_and_leave_orders_for_others() {
    let mut schedule = Schedule::empty();
    schedule.claim("a", 50, "example.com");
    let orders = [0, 120, 360, 840, 1800, 3720].map(|time| schedule.order_all(START + time, FAILED).len());
    assert_eq!(orders, [50; 6]);
    schedule.claim("a", 100, "example.com");
    assert_eq!(300 + schedule.order_all(START + 3720, FAILED).len(), 240 + 3720 / 45);
    schedule.claim("b", 90, "example.com");
    assert_eq!(322 + schedule.order_all(START + 3720, FAILED).len(), 300 + 3720 / 36);
    schedule.claim("c", 1, "example.com");
    assert_eq!(schedule.order_all(START + 3720 + 36, ISSUED), ["c0.example.com"]);
}

#[test]
fn one_name_is_ordered_five_times_whatever_the_outcome() {
    for (outcome, refill) in [(ISSUED, 120_960), (FAILED, 720), (OrderOutcome::Unknown, 120_960)] {
        let mut schedule = Schedule::empty();
        schedule.claim("a", 1, "example.com");
        for expected in [1, 1, 1, 1, 1, 0] {
            schedule.apply(schedule.make_due("a0.example.com", START));
            assert_eq!(schedule.order_all(START, outcome).len(), expected, "{outcome:?}");
        }
        assert_eq!(schedule.next_step(START), NextStep::WaitUntil(START + refill));
    }
}

#[test]
fn renewal_information_cannot_shorten_a_lease_or_a_backoff() {
    for (outcome, planned) in [(ISSUED, 1), (FAILED, 0), (OrderOutcome::Unknown, 0)] {
        let mut schedule = Schedule::empty();
        schedule.claim("a", 1, "example.com");
        schedule.order_all(START, ISSUED);
        schedule.apply(schedule.make_due("a0.example.com", START));
        schedule.order_all(START, outcome);
        assert_eq!(schedule.planned_renewals(START).len(), planned, "{outcome:?}");
    }
}

#[test]
fn short_lived_certificates_are_renewed_on_time() {
    let mut schedule = Schedule::empty();
    schedule.claim("a", 1, "example.com");
    for now in (0..20).map(|round| START + round * 60) {
        assert_eq!(schedule.order_all(now, OrderOutcome::Issued { renew_at: now + 60 }).len(), 1);
    }
}

#[test]
fn a_refusal_pauses_the_names_that_share_its_limit() {
    for (error, orders) in [
        ("see /#new-orders-per-account", 1),
        ("see /#new-certificates-per-registered-domain", 2),
        ("see /#new-certificates-per-exact-set-of-identifiers", 6),
    ] {
        let mut schedule = Schedule::empty();
        schedule.claim("a", 3, "example.com");
        schedule.claim("b", 3, "example.org");
        let refused = OrderOutcome::Failed { error, retry_at: Some(START + 120) };
        assert_eq!(schedule.order_all(START, refused).len(), orders, "{error}");
        assert_eq!(schedule.next_step(START), NextStep::WaitUntil(START + 120));
    }
}

#[test]
fn buckets_have_frozen_keys_and_bytes_and_are_deleted_when_full() {
    let mut schedule = Schedule::empty();
    schedule.claim("a", 1, "b.c");
    schedule.order_all(START, OrderOutcome::Unknown);
    let keys = ["domain/b.c/", "domain/b.c/a", "failures/a0.b.c/", "name/a0.b.c/", "orders//", "orders//a"];
    assert_eq!(schedule.buckets.keys().collect::<Vec<_>>(), keys);
    assert_eq!(hex::encode(codec::encode(&Bucket { full_at: 2 })), "010200000000000000");
    assert_eq!([0, HOUR, 2 * DAY].map(|time| schedule.clean_up(START + time).ops.len()), [0, 3, 6]);
    schedule.names.clear();
    assert_eq!(schedule.clean_up(START + 2 * DAY).ops.len(), 7);
}
