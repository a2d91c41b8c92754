//! The public types that feature levels 5 to 8 store or send. Private ones are tested beside their code.

use protocol::{
    app::processes::AppProcesses,
    built::BuildRecord,
    command::{ShardOp, ShardReply},
    delay::DelayedSelection,
    envelope::Input,
    incident::{
        IncidentKind, NoticeStatus,
        window::{CallWindow, DirectCalls},
    },
    map::{
        MapChange, MapRefusal, MapState,
        query::{MapAnswer, MapQuery},
        run::MapWait,
        share::MapShare,
    },
    peer::{
        invoke::RunOutcome,
        leader::{Found, Query},
    },
    throttle::Counter,
};
use whisp_cluster::roster::Roster;
use whisp_testkit::frozen::assert_sample;

#[test]
fn maps_are_frozen() {
    assert_sample::<ShardOp>("map-op");
    assert_sample::<Vec<MapChange>>("map-changes");
    assert_sample::<Vec<MapState>>("map-states");
    assert_sample::<ShardReply>("map-refused");
    assert_sample::<Vec<MapRefusal>>("map-refusals");
    assert_sample::<Query>("map-query");
    assert_sample::<Vec<MapQuery>>("map-queries");
    assert_sample::<Vec<Found>>("map-answers");
    assert_sample::<MapQuery>("map-caller-query");
    assert_sample::<protocol::map::query::MapAnswer>("map-caller-answer");
}

#[test]
fn the_maps_of_level_6_are_frozen() {
    assert_sample::<Vec<MapChange>>("map-changes-6");
    assert_sample::<Vec<MapQuery>>("map-queries-6");
    assert_sample::<Vec<MapAnswer>>("map-answers-6");
    assert_sample::<Vec<MapWait>>("map-waits");
    assert_sample::<MapShare>("map-share");
    assert_sample::<Input>("map-item-input");
    assert_sample::<Counter>("map-calls-counter");
}

#[test]
fn incidents_are_frozen() {
    assert_sample::<Vec<ShardOp>>("incident-ops");
    assert_sample::<Vec<IncidentKind>>("incident-kinds");
    assert_sample::<DirectCalls>("direct-calls");
    assert_sample::<CallWindow>("call-window");
    assert_sample::<Vec<NoticeStatus>>("notice-statuses");
    assert_sample::<Vec<Query>>("incident-queries");
    assert_sample::<Vec<Found>>("incident-answers");
}

#[test]
fn delayed_calls_are_frozen() {
    assert_sample::<Vec<ShardOp>>("delay-ops");
    assert_sample::<Vec<ShardReply>>("delay-replies");
    assert_sample::<Query>("delayed-query");
    assert_sample::<Vec<DelayedSelection>>("delayed-selections");
    assert_sample::<Found>("delayed-answer");
    assert_sample::<Input>("delayed-input");
    assert_sample::<ShardOp>("delay-replace");
    assert_sample::<DelayedSelection>("delayed-key");
}

#[test]
fn key_rates_are_frozen() {
    assert_sample::<ShardOp>("start-interval");
    assert_sample::<protocol::cancel::ActiveState>("rate-limited");
}

#[test]
fn the_queries_of_level_8_are_frozen() {
    assert_sample::<Vec<Query>>("queries-8");
    assert_sample::<Vec<Found>>("answers-8");
}

#[test]
fn the_other_variants_of_level_7_are_frozen() {
    assert_sample::<ShardOp>("retire-series");
    assert_sample::<Query>("attempt-query");
    assert_sample::<Vec<IncidentKind>>("incident-kinds-7");
    assert_sample::<RunOutcome>("recursion-outcome");
}

#[test]
fn the_roster_is_frozen() {
    assert_sample::<Roster>("roster");
}

#[test]
fn the_additions_to_annotations_are_frozen() {
    assert_sample::<BuildRecord>("build-record-5");
    assert_sample::<AppProcesses>("app-processes-5");
}

#[test]
fn the_shard_of_a_namespace_is_frozen() {
    let shard = |namespace| protocol::ShardId::of(&protocol::EntityName::new(namespace).unwrap(), 64).0;
    assert_eq!(["guest", "tester", "shop"].map(shard), [1, 12, 61]);
}

#[test]
fn the_hash_in_a_long_ordering_key_is_frozen() {
    assert_eq!(protocol::ordering::shortened(&"k".repeat(50), 36), "kkk#57ad00375dbb045d84d6d45938599fd4");
}
