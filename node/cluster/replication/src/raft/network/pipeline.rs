//! The appends in flight to one follower. A shard sends the next one early if its followers are far away.
//!
//! Leases need care here. openraft matches a result by log id, and takes it as proof that the follower has seen every
//! request that ends at that id or before. A request without entries ends where its predecessor does. So the result of
//! an append is withheld if such a request follows it, and the result of that request stands for both.

use std::{
    collections::VecDeque,
    future::{pending, poll_fn},
    task::Poll,
};

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{self, FuturesOrdered},
};
use openraft::raft::StreamAppendResult;
use raft_store::{LogId, TypeConfig};

use super::{
    Refused,
    appends::{Answer, Request, last_of},
};

/// No further append starts while this many are in flight, or this many bytes.
const MAX_APPENDS: usize = 6;
const MAX_BYTES: usize = 64 << 10;

type Outcome = Result<StreamAppendResult<TypeConfig>, Refused>;

pub(super) trait Follower: Sync {
    /// Returns the size of `request`, and the future that sends it.
    fn send(&self, request: Request) -> (usize, BoxFuture<'_, Answer>);

    /// Completes when entries after `last` should be sent without waiting for earlier answers, which may be never.
    fn wants_more(&self, last: Option<LogId>) -> impl Future<Output = ()> + Send;
}

/// Sends `requests`, and yields their results in order up to the first failure.
pub(super) fn run<'a, F, S>(follower: &'a F, requests: S) -> impl Stream<Item = Outcome> + Send + 'a
where
    F: Follower,
    S: Stream<Item = Request> + Send + Unpin + 'a,
{
    let (sent, answers) = (VecDeque::new(), FuturesOrdered::new());
    let pipeline = Pipeline { follower, requests: requests.fuse(), sent, answers, has_matched: false };
    stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        let outcome = pipeline.next().await?;
        let goes_on = matches!(outcome, Ok(Ok(_)));
        Some((outcome, goes_on.then_some(pipeline)))
    })
}

struct Pipeline<'a, F, S> {
    follower: &'a F,
    requests: stream::Fuse<S>,
    /// Oldest first, like `answers`.
    sent: VecDeque<Sent>,
    answers: FuturesOrdered<BoxFuture<'a, Answer>>,
    /// Whether the follower has accepted an append.
    has_matched: bool,
}

struct Sent {
    previous: Option<LogId>,
    last: Option<LogId>,
    size: usize,
    /// It was sent before its predecessor was answered.
    is_early: bool,
}

impl<F: Follower, S: Stream<Item = Request> + Unpin> Pipeline<'_, F, S> {
    async fn next(&mut self) -> Option<Outcome> {
        if self.has_matched {
            // Raft processes the previous result first, so that the next append carries the new commit index.
            yield_once().await;
        }
        loop {
            let answer = self.send_until_answered().await?;
            let sent = self.sent.pop_front()?;
            let Ok(response) = answer else { return answer.err().map(Err) };
            if response.is_conflict() && sent.is_early {
                // It may have overtaken its predecessor. openraft starts a new stream after the last result.
                return None;
            }
            let is_withheld = response.is_success() && self.sent.front().is_some_and(|next| next.last == sent.last);
            if !is_withheld {
                self.has_matched = true;
                return Some(Ok(response.into_stream_result(sent.previous, sent.last)));
            }
        }
    }

    /// Returns the answer to the oldest append, or `None` after the last.
    async fn send_until_answered(&mut self) -> Option<Answer> {
        loop {
            let Some(last) = self.sent.back().map(|newest| newest.last) else {
                let request = self.requests.next().await?;
                self.send(request);
                continue;
            };
            let bytes: usize = self.sent.iter().map(|sent| sent.size).sum();
            let has_capacity = self.has_matched && self.sent.len() < MAX_APPENDS && bytes < MAX_BYTES;
            let early = async {
                self.follower.wants_more(last).await;
                match self.requests.next().await {
                    Some(request) => request,
                    None => pending().await,
                }
            };
            let request = tokio::select! {
                biased;
                answer = self.answers.next() => return answer,
                request = early, if has_capacity => request,
            };
            self.send(request);
        }
    }

    fn send(&mut self, request: Request) {
        let (previous, last) = (request.prev_log_id, last_of(&request));
        let (size, answer) = self.follower.send(request);
        self.sent.push_back(Sent { previous, last, size, is_early: !self.sent.is_empty() });
        self.answers.push_back(answer);
    }
}

/// Yields to the tasks that this one has woken. `yield_now` would wait until no other task is ready.
async fn yield_once() {
    let mut is_back = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_back, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use openraft::{EntryPayload, raft::AppendEntriesResponse};
    use parking_lot::Mutex;
    use raft_store::{Entry, LeaderId, Vote};
    use tokio::time::{Instant, sleep};

    use super::*;

    const LEADER: LeaderId = LeaderId { term: 1, node_id: 1 };

    /// An append's number of entries, its size, the seconds until its answer, and whether that is a success.
    type Step = (u64, usize, u64, bool);
    const SMALL: Step = (1, 100, 1, true);

    struct Scripted(Mutex<VecDeque<Step>>);

    impl Follower for Scripted {
        fn send(&self, _: Request) -> (usize, BoxFuture<'_, Answer>) {
            let (_, size, seconds, succeeds) = self.0.lock().pop_front().unwrap();
            let response = if succeeds { AppendEntriesResponse::Success } else { AppendEntriesResponse::Conflict };
            (size, sleep(Duration::from_secs(seconds)).map(|()| Ok(response)).boxed())
        }

        async fn wants_more(&self, _: Option<LogId>) {}
    }

    /// The second of each result, with the index that it acknowledges.
    async fn results(steps: &[Step]) -> Vec<(u64, Option<u64>)> {
        let (start, mut last, mut requests) = (Instant::now(), 0, Vec::new());
        let id = |index| LogId::new(LEADER, index);
        for (count, ..) in steps {
            let entries = (1..=*count).map(|n| Entry { log_id: id(last + n), payload: EntryPayload::Blank }).collect();
            let vote = Vote { leader_id: LEADER, committed: true };
            requests.push(Request { vote, prev_log_id: Some(id(last)), leader_commit: None, entries });
            last += count;
        }
        let follower = Scripted(Mutex::new(steps.iter().copied().collect()));
        let timed = |outcome: Outcome| (start.elapsed().as_secs(), outcome.unwrap().ok().flatten().map(|id| id.index));
        run(&follower, stream::iter(requests)).map(timed).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn appends_overlap_after_the_first_within_both_limits() {
        let seconds = async |steps: &[Step]| results(steps).await.iter().map(|(second, _)| *second).collect::<Vec<_>>();
        assert_eq!(seconds(&[SMALL; 8]).await, [1, 2, 2, 2, 2, 2, 2, 3]);
        assert_eq!(seconds(&[(1, MAX_BYTES, 1, true); 3]).await, [1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_result_vouches_for_a_request_that_is_unanswered() {
        assert_eq!(results(&[SMALL, SMALL, (0, 50, 9, true)]).await, [(1, Some(1)), (10, Some(2))]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_append_that_cannot_have_overtaken_reports_a_conflict() {
        let conflict = (1, 100, 1, false);
        assert_eq!(results(&[SMALL, SMALL, conflict, SMALL]).await, [(1, Some(1)), (2, Some(2))]);
        assert_eq!(results(&[SMALL, conflict, SMALL]).await, [(1, Some(1)), (2, None)]);
    }
}
