use protocol::{
    ActivationId, NodeId,
    cancel::{Active, ActiveState, Named},
};
use whisp_public_api::bodies::dependents::{
    Change, DependentsQuery,
    Effect::{self, Delete, Recreate, Replace},
};

use super::{
    assessment::Assessment,
    inventory::{Feed, Form, Inventory, Item},
    work::Work,
};

const RUNNING: ActiveState = ActiveState::Running { node: NodeId(1), start_ms: None };
const NOTHING: [&str; 0] = [];

fn inventory() -> Inventory {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let items = [
        ("jobs", None, Form::Package { is_shared: false }),
        ("jobs/remind", None, Form::Function),
        ("alias", None, Form::Binding { provider: Some("jobs".into()) }),
        ("charge", None, Form::Function),
        ("ship", None, Form::Function),
        ("order", None, Form::Sequence { components: names(&["charge", "ship"]) }),
        ("cycle", None, Form::Sequence { components: names(&["cycle", "cycle"]) }),
        ("saga", None, Form::Conductor),
        ("site", None, Form::App),
        ("index", Some("search"), Form::Function),
        ("rows", Some("shop"), Form::Trigger { feed: Some(Feed { action: None }), active_rules: names(&["on-row"]) }),
        ("on-row", Some("search"), Form::Rule { trigger: Some("rows".into()), action: Some("index".into()) }),
    ];
    let item = |(name, owner, form): (&str, Option<&str>, Form)| {
        (name.to_owned(), Item { owner: owner.map(Into::into), form })
    };
    Inventory { items: items.into_iter().map(item).collect(), apis: vec![("/v1".into(), names(&["site"]))] }
}

/// The losses, and the other findings.
fn assess(project: Option<&str>, changes: &[(&str, Effect)], work: &Work) -> (Vec<String>, Vec<String>) {
    let inventory = inventory();
    let change = |&(name, effect): &(&str, Effect)| Change::new(inventory.form(name).unwrap().kind(), name, effect);
    let query = DependentsQuery { project: project.map(Into::into), changes: changes.iter().map(change).collect() };
    let found = Assessment::new(&inventory, &query).dependents(work);
    let texts = |loss: bool| found.iter().filter(|it| it.loss == loss).map(ToString::to_string).collect();
    (texts(true), texts(false))
}

fn losses(changes: &[(&str, Effect)], work: &Work) -> Vec<String> {
    assess(None, changes, work).0
}

fn delayed(name: &str) -> Work {
    Work { delayed: [(name.to_owned(), 2)].into(), ..Work::default() }
}

fn active(root: &str, current: &str, state: ActiveState) -> Work {
    let named = |name: &str| Named { id: ActivationId::from_bytes([1; 16]), name: name.into() };
    Work { active: vec![Active { root: named(root), current: named(current), state }], ..Work::default() }
}

#[test]
fn delayed_calls_are_followed_through_bindings_and_sequences() {
    let through_alias = delayed("alias/remind");
    for (name, effect) in [("jobs/remind", Delete), ("jobs", Delete), ("alias", Delete), ("alias", Recreate)] {
        let found = losses(&[(name, effect)], &through_alias);
        assert!(
            found.len() == 1 && found[0].contains(&format!("{name}: 2 delayed calls of alias/remind")),
            "{found:?}"
        );
    }
    assert_eq!(losses(&[("alias", Delete)], &delayed("jobs/remind")), NOTHING);
    assert_eq!(losses(&[("jobs", Delete), ("jobs/remind", Delete)], &delayed("jobs/remind")).len(), 1);

    assert_eq!(losses(&[("ship", Delete)], &delayed("order")).len(), 1);
    assert_eq!(losses(&[("ship", Delete), ("order", Replace)], &delayed("order")), NOTHING);
    assert_eq!(losses(&[("ship", Delete)], &delayed("cycle")), NOTHING);
}

#[test]
fn an_update_loses_nothing() {
    for work in [delayed("ship"), active("ship", "ship", ActiveState::Queued), active("order", "charge", RUNNING)] {
        assert_eq!(assess(None, &[("ship", Replace), ("order", Replace)], &work), (Vec::new(), Vec::new()));
    }
    assert_eq!(assess(None, &[("saga", Replace)], &active("saga", "charge", RUNNING)), (Vec::new(), Vec::new()));
}

#[test]
fn active_work_is_lost_only_with_what_it_has_still_to_start() {
    let backoff = ActiveState::Backoff { due_ms: 1 };
    for (root, current, state, deleted, expected) in [
        ("ship", "ship", RUNNING, "ship", None),
        ("ship", "ship", backoff, "ship", Some("1 waiting call")),
        ("site", "site", RUNNING, "site", Some("1 unfinished task")),
        ("order", "charge", RUNNING, "ship", Some("1 running sequence of order")),
        ("order", "charge", RUNNING, "charge", None),
        ("order", "charge", backoff, "charge", Some("1 running sequence of order")),
        ("order", "ship", backoff, "charge", None),
        ("order", "charge", RUNNING, "order", None),
        ("saga", "charge", RUNNING, "saga", Some("1 running composition")),
        ("saga", "charge", backoff, "charge", Some("1 running composition of saga")),
    ] {
        let expected = expected.map(|work| format!("action {deleted}: {work} would fail"));
        assert_eq!(losses(&[(deleted, Delete)], &active(root, current, state)), Vec::from_iter(expected));
    }
}

#[test]
fn a_map_is_a_loss_and_a_dead_letter_is_told() {
    let maps = vec![vec!["charge".to_owned(), "jobs/remind".to_owned()]];
    let work = Work { maps, dead_letters: [("jobs/remind".to_owned(), 3)].into(), ..Work::default() };
    let (losses, notes) = assess(None, &[("jobs/remind", Delete)], &work);
    assert_eq!(losses, ["action jobs/remind: 1 running map would fail"]);
    assert_eq!(notes, ["action jobs/remind: 3 dead letters could not be redriven without it"]);
}

#[test]
fn only_another_project_makes_a_reference_or_an_owner_a_loss() {
    let idle = Work::default();
    assert_eq!(assess(None, &[("ship", Delete)], &idle).1, ["action ship: it is used by the sequence order"]);
    assert_eq!(assess(None, &[("site", Delete)], &idle).1, ["action site: it is used by the API /v1"]);
    assert_eq!(assess(None, &[("ship", Delete), ("order", Delete)], &idle).1, NOTHING);
    assert_eq!(losses(&[("index", Delete)], &idle), NOTHING);
    assert!(assess(None, &[("on-row", Delete)], &idle).1.iter().any(|note| note.contains("no other active rule")));

    let used = ["trigger rows: the project search uses it in the rule on-row"];
    assert_eq!(losses(&[("rows", Delete)], &idle), used);
    assert_eq!(assess(Some("shop"), &[("rows", Delete)], &idle).0, used);
    assert_eq!(assess(Some("shop"), &[("rows", Recreate)], &idle).0, NOTHING);
    assert_eq!(assess(Some("search"), &[("rows", Replace)], &idle).0, ["trigger rows: it belongs to the project shop"]);
}
