use protocol::{
    call::{Sender, Version},
    entity::Parameters,
    limits::SystemLimits,
};

use super::*;
use crate::job::{
    fixtures::{action, sequence, work},
    unmerged::{Origin, Unmerged},
};

fn facts(caller: Standing, action: &Arc<ResolvedAction>) -> Facts {
    let limits = Arc::new(EffectiveLimits::of(&SystemLimits::default(), None));
    Facts {
        caller,
        feed_access: FeedAccess::Granted,
        may_read_parameters: true,
        action: Ok(Arc::clone(action)),
        limits,
    }
}

fn job(origin: Option<Origin>) -> Job {
    let work = ActionCall { arguments: r#"{"own":1}"#.into(), ..work() };
    Job { unmerged: origin.map(Unmerged::new), ..Job::new(work, None) }
}

fn outcome(verdict: Verdict) -> String {
    match verdict {
        Verdict::Run(_) => "run".into(),
        Verdict::Expand(_) => "expand".into(),
        Verdict::Reject(rejection) => {
            format!("{:?} {}", rejection.visibility, rejection.record.response.result.unwrap().as_str())
        }
    }
}

#[test]
fn each_decision_replaces_the_parameters_of_the_last() {
    let versions = [
        (r#"[{"key":"a","value":1},{"key":"own","value":0,"init":true}]"#, r#"{"a":1}"#, 1),
        (r#"[{"key":"b","value":2}]"#, r#"{"b":2,"own":1}"#, 0),
        ("[]", r#"{"own":1}"#, 0),
    ];
    for origin in [Origin::Rule, Origin::Attempt] {
        let mut job = job(Some(origin));
        // The revision stays, as when a package's parameters change.
        for (parameters, arguments, overridden) in versions {
            for _ in 0..2 {
                assert_eq!(outcome(decide(&mut job, facts(Standing::Active, &action(parameters)))), "run");
                assert_eq!((&*job.work.arguments, job.work.init_env.len()), (arguments, overridden));
            }
        }
    }
}

#[test]
fn only_a_rule_is_checked_against_final_parameters_again() {
    let mut stored = action(r#"[{"key":"own","value":0}]"#).action.clone();
    stored.annotations =
        Parameters::from_json(serde_json::from_str(r#"[{"key":"final","value":true}]"#).unwrap()).unwrap();
    let action = Arc::new(ResolvedAction::new(stored, protocol::Revision(1), None, None, None));
    let decided = |origin| outcome(decide(&mut job(Some(origin)), facts(Standing::Active, &action)));
    assert!(decided(Origin::Rule).contains(messages::FINAL_PARAMETERS));
    assert_eq!(decided(Origin::Attempt), "run");
}

#[test]
fn waiting_input_from_outside_sets_no_variable_that_was_added_since() {
    let (before, after) = (action(r#"[{"key":"a","value":1}]"#), action(r#"[{"key":"own","value":0,"init":true}]"#));
    for (sender, trigger_parameters, is_refused) in [
        (Some(Sender::Outsider), Some("{}"), true),
        (Some(Sender::Outsider), Some(r#"{"own":1}"#), false),
        (Some(Sender::Member), Some("{}"), false),
        (None, None, true),
    ] {
        let mut job = job(Some(if trigger_parameters.is_some() { Origin::Rule } else { Origin::Attempt }));
        job.work.lineage.chain.sender = sender;
        job.work.lineage.chain.accepted_web_call = sender.is_none().then_some(job.work.activation_id);
        job.trigger_parameters = trigger_parameters.map(protocol::RawJson::checked);
        assert_eq!(outcome(decide(&mut job, facts(Standing::Active, &before))), "run");
        let outcome = outcome(decide(&mut job, facts(Standing::Active, &after)));
        assert_eq!(outcome.contains(messages::FINAL_PARAMETERS), is_refused, "{sender:?}: {outcome}");
    }
}

#[test]
fn the_work_of_a_blocked_or_deleted_user_ends_without_a_record() {
    for caller in [Standing::Blocked, Standing::Deleted] {
        for action in [action("[]"), sequence()] {
            assert!(outcome(decide(&mut job(Some(Origin::Rule)), facts(caller, &action))).starts_with("Hidden"));
        }
    }
}

#[test]
fn an_action_that_became_a_sequence_runs_only_work_that_has_its_own_input() {
    let decided = |mut job, action| outcome(decide(&mut job, facts(Standing::Active, &action)));
    assert_eq!(decided(job(Some(Origin::Attempt)), sequence()), "expand");
    assert!(decided(job(None), sequence()).contains(messages::ACTION_VERSION_MISMATCH));
}

#[test]
fn an_unresolved_step_runs_the_action_that_it_finds() {
    let mut step = job(Some(Origin::Attempt));
    (step.work.version, step.work.action) =
        (Version::Unresolved, protocol::FullyQualifiedName::parse("guest/bound/a").unwrap());
    assert_eq!(outcome(decide(&mut step, facts(Standing::Active, &action("[]")))), "run");
    assert_eq!((step.work.action, step.work.version), (work().action, work().version));
}
