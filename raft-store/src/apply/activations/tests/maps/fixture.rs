//! A shard with a map.

use std::{ops::Range, sync::Arc};

use protocol::{
    Activation, ActivationId, ActivationStatus, FullyQualifiedName, NodeId, RawJson, Revision, SessionId,
    activation::Response,
    call::{Caller, Principal, Version, legacy::StoredLineage},
    command::{Finish, ShardOp, ShardReply},
    entity::SemVer,
    envelope::{Input, Work},
    hold::HeldVersion,
    level::FeatureLevel,
    map::{
        Map, MapChange, MapLimits, MapOp, MapOptions, MapRefusal, NewRun, RunPlan, SharedParameters, WorkTemplate,
        query::{MapAnswer, MapQuery, ResultQuery},
        run::RunState,
        share::ShareLimits,
    },
    retry::{RetryOp, RetryPolicy},
};

use super::super::{HOUR, NOW, Shard, id, namespace, record};
use crate::{
    apply,
    key_spaces::{MapRuns, Maps},
    query::maps,
};

pub(super) const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };

pub(super) struct TestMap {
    pub shard: Shard,
    pub id: ActivationId,
    pub plan: RunPlan,
    pub now_ms: u64,
    /// Set if runs are requested at level 6.
    pub limits: Option<ShareLimits>,
    pub parameters: Option<SharedParameters>,
}

pub(super) fn map_id(n: u32) -> ActivationId {
    let mut bytes = *id(u64::from(n) << 32).as_bytes();
    bytes[6] = 0x80;
    ActivationId::from_bytes(bytes)
}

pub(super) fn inputs(indexes: Range<u32>) -> Vec<RawJson> {
    indexes.map(|n| RawJson::checked(&format!(r#"{{"n":{n}}}"#))).collect()
}

fn action() -> FullyQualifiedName {
    FullyQualifiedName::parse("ns/act").unwrap()
}

fn template(cause: Option<ActivationId>) -> WorkTemplate {
    let work = Work {
        id: map_id(0),
        action: action(),
        binding: None,
        version: Version::Pinned(Revision(1)),
        caller: Caller { subject: "s".to_owned(), namespace: namespace(), principal: Principal::Key("k".to_owned()) },
        lineage: StoredLineage::new(&"t".into()),
        trace: None,
        cause,
        received_ms: NOW,
        extra_logging: false,
        input: Input::Map { parameters: None, arguments: String::new() },
        flow: None,
    };
    WorkTemplate { terms: None, work, if_lost: Activation { cause, ..record(map_id(0)) } }
}

impl TestMap {
    pub fn new(adjust: impl FnOnce(&mut RunPlan)) -> Self {
        let retry = RetryPolicy { max: 0, backoff_ms: 1000 };
        let mut plan = RunPlan {
            held: HeldVersion {
                action: action(),
                binding: None,
                revision: Revision(1),
                version: SemVer::FIRST,
                taken_at: Revision(2),
            },
            options: MapOptions { parallel: 10, retry, max_failures: None, batch: None, then: Some(action()) },
            limits: MapLimits {
                max_bytes: 1 << 30,
                max_item_bytes: 1000,
                retention_ms: 9 * HOUR,
                backlog_share: 100,
                interval_us: 0,
            },
            item: template(Some(map_id(0))),
            then: Some(template(None)),
        };
        adjust(&mut plan);
        let mut shard = Shard::default();
        shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
        Self { shard, id: map_id(0), plan, now_ms: NOW, limits: None, parameters: None }
    }

    /// Finalizes the upgrade to level 6.
    pub fn finalize(&mut self) {
        self.shard.run(&ShardOp::RaiseLevel(FeatureLevel::V6));
        self.limits = Some(ShareLimits { backlog: 1000, max_bytes: 1 << 30, ..ShareLimits::default() });
    }

    /// Like [`Self::start`], at level 6.
    pub fn submit(total: u32, adjust: impl FnOnce(&mut Self)) -> Self {
        let mut map = Self::new(|_| {});
        map.finalize();
        adjust(&mut map);
        map.create(Some(total)).unwrap();
        map
    }

    pub fn new_run(&self) -> Option<Box<NewRun>> {
        let mut plan = self.plan.clone();
        (plan.item.work.cause, plan.item.if_lost.cause) = (Some(self.id), Some(self.id));
        Some(Box::new(NewRun { plan, limits: self.limits?, parameters: self.parameters.clone(), is_flow: false }))
    }

    /// Lets time pass, and runs the shard's timer.
    pub fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.shard.at(self.now_ms, &ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms: self.now_ms })));
    }

    pub fn run_state(&self) -> Option<RunState> {
        apply::get::<MapRuns>(&self.shard.state, &self.id).unwrap()
    }

    pub fn start(total: u32, adjust: impl FnOnce(&mut RunPlan)) -> Self {
        let mut map = Self::new(adjust);
        map.create(Some(total)).unwrap();
        map
    }

    pub fn completed(total: u32) -> Self {
        let mut map = Self::start(total, |_| {});
        (0..total).for_each(|index| map.succeed(index));
        map
    }

    /// Also checks that repeating the op changes nothing.
    pub fn change(&mut self, change: MapChange) -> Result<(), MapRefusal> {
        let op = ShardOp::Map(Arc::new(MapOp { namespace: namespace(), id: self.id, change }));
        let reply = self.shard.at(self.now_ms, &op);
        let once = self.shard.state.clone();
        assert_eq!(self.shard.at(self.now_ms, &op), reply);
        assert_eq!(self.shard.state, once);
        match reply {
            ShardReply::Accepted => Ok(()),
            ShardReply::MapRefused(refusal) => Err(refusal),
            reply => panic!("unexpected {reply:?}"),
        }
    }

    pub fn create(&mut self, total: Option<u32>) -> Result<(), MapRefusal> {
        let inputs = total.map(|total| inputs(0..total));
        self.change(match self.new_run() {
            Some(first) => MapChange::Submit { first, inputs },
            None => {
                MapChange::Create { plan: Box::new(self.plan.clone()), parameters: self.parameters.clone(), inputs }
            }
        })
    }

    pub fn cancel(&mut self) {
        self.change(MapChange::Stop { run: self.get().run, error: None }).unwrap();
    }

    pub fn rerun(&mut self) -> Result<(), MapRefusal> {
        let run = self.get().run + 1;
        self.change(match self.new_run() {
            Some(next) => MapChange::Resubmit { run, next, repeats_reducer: false },
            None => MapChange::Rerun { run, plan: Box::new(self.plan.clone()) },
        })
    }

    pub fn get(&self) -> Map {
        apply::get::<Maps>(&self.shard.state, &(namespace(), self.id)).unwrap().unwrap()
    }

    /// The inputs of each unfinished item.
    pub fn window(&self) -> Vec<Vec<u32>> {
        let window = maps::window(&self.shard.state, &self.get(), self.run_state().as_ref()).unwrap();
        window.into_iter().map(|(_, entry)| entry.item.inputs).collect()
    }

    /// The unfinished item that has the input `index`.
    pub fn item(&self, index: u32) -> ActivationId {
        let window = maps::window(&self.shard.state, &self.get(), self.run_state().as_ref()).unwrap();
        window.into_iter().find(|(_, entry)| entry.item.inputs.contains(&index)).unwrap().0
    }

    pub fn end(&mut self, item: ActivationId, status: ActivationStatus, result: &str) -> ShardReply {
        let response = Response { status, result: Some(RawJson::checked(result)), size: None };
        self.finish(ME, Activation { cause: Some(self.id), response, ..record(item) })
    }

    /// Ends the item with the input `index` on `node`, with a record that has the annotation `mark`.
    pub fn end_marked(&mut self, index: u32, node: u64, mark: &'static str) {
        let response = Response::failure(ActivationStatus::DeveloperError, "no module");
        let mut record = Activation { cause: Some(self.id), response, ..record(self.item(index)) };
        record.annotations.set(mark, 1u64);
        self.finish(SessionId { node: NodeId(node), incarnation: 1 }, record);
    }

    pub fn finish(&mut self, session: SessionId, record: Activation) -> ShardReply {
        let (id, store) = (record.activation_id, record.response.status != ActivationStatus::Success);
        self.shard.run(&ShardOp::Assign { id, session, attempt: 0 });
        let finish = Finish { session, record: Arc::new(record), log_parts: 0, store };
        self.shard.at(self.now_ms, &ShardOp::Finish(Arc::new(finish)))
    }

    pub fn succeed(&mut self, index: u32) {
        self.end(self.item(index), ActivationStatus::Success, "{}");
    }

    pub fn fail(&mut self, index: u32) {
        self.end(self.item(index), ActivationStatus::ApplicationError, r#"{"error":"no"}"#);
    }

    /// Each index, with `+` for a success, `-` for a failure and `?` if it was skipped.
    pub fn results(&self, omits_successes: bool) -> String {
        let query = MapQuery::Results(ResultQuery { id: self.id, from: 0, limit: 1000, omits_successes });
        let Ok(MapAnswer::Results(Some(page))) = maps::read(&self.shard.state, &namespace(), query) else {
            panic!("no map")
        };
        let shown = page.outcomes.iter().map(|(index, outcome)| match outcome {
            Some(outcome) if outcome.is_success() => format!("{index}+"),
            Some(_) => format!("{index}-"),
            None => format!("{index}?"),
        });
        shown.collect::<Vec<_>>().join(" ")
    }
}
