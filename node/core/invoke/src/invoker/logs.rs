//! Follows and searches a namespace's logs on all nodes. Each node holds only what ran on it.

use std::{cmp::Reverse, time::Duration};

use protocol::{
    EntityName, NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task};

use super::Invoker;
use crate::MemberAnswer;
use whisp_records::logs::{
    AppLogs, Gathered, Line, LiveCursor, Position, ProcessFilter, Scan, Scanned, Selection, log_key,
};

const FOLLOW_TIMEOUT: Duration = Duration::from_secs(2);
/// Includes the wait for other searches.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A shorter activation appears in one piece, with its record.
const MIN_AGE_MS: u64 = 300;

/// Asks a node for the lines that follow a position.
#[derive(Clone, Serialize, Deserialize)]
struct FollowLogs {
    namespace: EntityName,
    selection: Selection,
    after: Position,
    /// Asks for this many of the apps' newest lines instead.
    tail: Option<usize>,
}

#[derive(Serialize, Deserialize)]
struct Followed {
    lines: Vec<Line>,
    position: Position,
    has_more: bool,
    warnings: Vec<String>,
}

impl PeerCall for FollowLogs {
    const CALL: Call = Call::FOLLOW_LOGS;
    type Answer = Result<Followed, String>;
}

#[derive(Serialize, Deserialize)]
struct SearchLogs(Scan);

impl PeerCall for SearchLogs {
    const CALL: Call = Call::SEARCH_LOGS;
    type Answer = Result<Scanned, String>;
}

/// A call for the lines of some processes only.
#[derive(Serialize, Deserialize)]
struct Filtered<C>(C, ProcessFilter);

impl PeerCall for Filtered<FollowLogs> {
    const CALL: Call = Call::FILTERED_FOLLOW_LOGS;
    type Answer = Result<Followed, String>;
}

impl PeerCall for Filtered<SearchLogs> {
    const CALL: Call = Call::FILTERED_SEARCH_LOGS;
    type Answer = Result<Scanned, String>;
}

/// A call for a namespace that was purged, with its oldest generation since. The receiver may not know of the purge yet.
#[derive(Serialize, Deserialize)]
struct AfterPurge<C>(C, ProcessFilter, u64);

impl PeerCall for AfterPurge<FollowLogs> {
    const CALL: Call = Call::AFTER_PURGE_FOLLOW_LOGS;
    type Answer = Result<Followed, String>;
}

impl PeerCall for AfterPurge<SearchLogs> {
    const CALL: Call = Call::AFTER_PURGE_SEARCH_LOGS;
    type Answer = Result<Scanned, String>;
}

impl Invoker {
    /// The lines that follow `cursor`, which it advances, and whether more are waiting. With `tail`, the apps' lines are
    /// the newest instead. Apps come first, by time; then each activation's lines in their order.
    pub async fn follow_logs(
        &self,
        namespace: &EntityName,
        selection: &Selection,
        processes: &ProcessFilter,
        cursor: &mut LiveCursor,
        tail: Option<usize>,
    ) -> (Gathered, bool) {
        let call = |node| FollowLogs {
            namespace: namespace.clone(),
            selection: selection.clone(),
            after: cursor.position(node),
            tail,
        };
        let (mut gathered, answers) = self.gather(FOLLOW_TIMEOUT, namespace, processes, call, Self::follow_here).await;
        let mut has_more = false;
        for (node, name, followed) in answers {
            cursor.advance(node, followed.position);
            has_more |= followed.has_more;
            add(&mut gathered, &name, followed.lines, followed.warnings);
        }
        gathered.lines.sort_by_key(|(_, line)| line.stamp().unwrap_or(u64::MAX));
        let of_apps = gathered.lines.partition_point(|(_, line)| line.stamp().is_some());
        gathered.lines.drain(..of_apps.saturating_sub(tail.unwrap_or(of_apps)));
        (gathered, has_more)
    }

    /// Apps' lines that contain `text`, which is in lower case, and whose stamps are in `stamps`: the newest first, and
    /// at most `limit` of each node. Also returns the stamp at which to continue, if not all were searched.
    pub async fn search_app_logs(
        &self,
        namespace: &EntityName,
        name: Option<&str>,
        processes: &ProcessFilter,
        text: &str,
        stamps: std::ops::RangeInclusive<u64>,
        limit: usize,
    ) -> (Gathered, Option<u64>) {
        let (name, text, (from, upto)) = (name.map(str::to_owned), text.to_owned(), stamps.into_inner());
        let scan = Scan {
            namespace: namespace.to_string(),
            name,
            from,
            upto,
            newest_first: true,
            text,
            limit,
            oldest_generation: 0,
        };
        let (mut gathered, answers) =
            self.gather(SEARCH_TIMEOUT, namespace, processes, |_| SearchLogs(scan.clone()), Self::search_here).await;
        let unread = answers.iter().filter_map(|(_, _, scanned)| scanned.unread).max();
        for (_, name, scanned) in answers {
            add(&mut gathered, &name, scanned.lines, scanned.warnings);
        }
        gathered.lines.retain(|(_, line)| line.stamp() > unread);
        gathered.lines.sort_by_key(|(_, line)| Reverse(line.stamp()));
        (gathered, unread)
    }

    /// Asks every member of the cluster. Returns the answers with their nodes, and reports the nodes that gave none.
    async fn gather<C, T, F>(
        &self,
        timeout: Duration,
        namespace: &EntityName,
        processes: &ProcessFilter,
        call: impl Fn(NodeId) -> C,
        here: impl Fn(Self, C, ProcessFilter, u64) -> F,
    ) -> (Gathered, Vec<(NodeId, String, T)>)
    where
        C: PeerCall<Answer = Result<T, String>>,
        Filtered<C>: PeerCall<Answer = Result<T, String>>,
        AfterPurge<C>: PeerCall<Answer = Result<T, String>>,
        F: Future<Output = Result<T, String>>,
    {
        let (mut gathered, mut answers) = (Gathered::default(), Vec::new());
        let failure = "cannot read its logs";
        let oldest = self.0.context.generations.oldest(namespace).number;
        let here = |invoker, call: C| here(invoker, call, processes.clone(), oldest);
        let asked = if oldest > 0 {
            let after_purge = |node| AfterPurge(call(node), processes.clone(), oldest);
            self.ask_members(timeout, failure, after_purge, |invoker, call: AfterPurge<C>| here(invoker, call.0)).await
        } else if processes.selects_all() {
            self.ask_members(timeout, failure, call, here).await
        } else {
            let filtered = |node| Filtered(call(node), processes.clone());
            self.ask_members(timeout, failure, filtered, |invoker, call: Filtered<C>| here(invoker, call.0)).await
        };
        let asked = asked.unwrap_or_else(|error| {
            gathered.warnings.push(format!("The list of nodes cannot be read: {error}."));
            Vec::new()
        });
        for MemberAnswer { node, name, answer } in asked {
            match answer {
                Ok(answer) => answers.push((node, name, answer)),
                Err(reason) => {
                    gathered.warnings.push(format!("Node '{name}' {reason}, so its lines are missing."));
                    gathered.missing_nodes.push(name);
                }
            }
        }
        (gathered, answers)
    }

    /// Sends `call` to every member of the cluster; `here` answers for this one. `failure` precedes a node's own error.
    ///
    /// # Errors
    /// If the list of nodes cannot be read.
    pub async fn ask_members<C: PeerCall<Answer = Result<T, String>>, T, F: Future<Output = C::Answer>>(
        &self,
        timeout: Duration,
        failure: &str,
        call: impl Fn(NodeId) -> C,
        here: impl Fn(Self, C) -> F,
    ) -> Result<Vec<MemberAnswer<T>>, String> {
        let answers = self.0.context.ask_members(timeout, call, |call| here(self.clone(), call)).await?;
        let flatten = |MemberAnswer { node, name, answer }: MemberAnswer<C::Answer>| {
            let answer = answer.and_then(|answer| answer.map_err(|error| format!("{failure} ({error})")));
            MemberAnswer { node, name, answer }
        };
        Ok(answers.into_iter().map(flatten).collect())
    }

    async fn follow_here(
        self,
        call: FollowLogs,
        processes: ProcessFilter,
        oldest_generation: u64,
    ) -> Result<Followed, String> {
        let FollowLogs { namespace, selection, after, tail } = call;
        let mut followed = Followed { lines: Vec::new(), position: after, has_more: false, warnings: Vec::new() };
        if selection.apps {
            let scan = Scan {
                namespace: namespace.to_string(),
                name: selection.name.clone(),
                from: if tail.is_some() { 0 } else { after.apps.saturating_add(1) },
                upto: u64::MAX,
                newest_first: tail.is_some(),
                text: String::new(),
                limit: tail.unwrap_or(usize::MAX),
                oldest_generation,
            };
            let Scanned { lines, unread, written, warnings } =
                self.clone().search_here(SearchLogs(scan), processes, oldest_generation).await?;
            (followed.lines, followed.warnings, followed.has_more) =
                (lines, warnings, tail.is_none() && unread.is_some());
            followed.position.apps = match tail {
                Some(_) => written,
                None => unread.map_or(written.max(after.apps), |unread| unread - 1),
            };
        }
        // A node that does not know the oldest generation yet runs only the activations of purged ones.
        let generation = self.0.context.generations.current(&namespace);
        if selection.activations && generation.number >= oldest_generation {
            let started_from = if oldest_generation > 0 { generation.since_ms } else { 0 };
            let read = task::blocking(move || {
                let (context, started_by) = (&self.0.context, clock::unix_ms().saturating_sub(MIN_AGE_MS));
                self.0
                    .running_logs
                    .read(after.activations, || context.active.logs(&namespace, &selection, started_from..=started_by))
            });
            let (lines, position, has_more) = read.await.map_err(|error| error.to_string())?;
            followed.lines.extend(lines);
            followed.position.activations = position;
            followed.has_more |= has_more;
        }
        Ok(followed)
    }

    async fn search_here(
        self,
        call: SearchLogs,
        processes: ProcessFilter,
        oldest_generation: u64,
    ) -> Result<Scanned, String> {
        let Some(logs) = &self.0.context.logs else { return Ok(Scanned::default()) };
        logs.scan(Scan { oldest_generation, ..call.0 }, processes).await.map_err(|error| error.to_string())
    }

    /// Registers the handlers for other nodes' readers.
    pub fn serve_logs(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: FollowLogs| invoker.clone().follow_here(call, ProcessFilter::default(), 0));
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: SearchLogs| invoker.clone().search_here(call, ProcessFilter::default(), 0));
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: Filtered<FollowLogs>| invoker.clone().follow_here(call.0, call.1, 0));
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: Filtered<SearchLogs>| invoker.clone().search_here(call.0, call.1, 0));
        let invoker = self.clone();
        peers
            .serve(runtime, move |_, call: AfterPurge<FollowLogs>| invoker.clone().follow_here(call.0, call.1, call.2));
        let invoker = self.clone();
        peers
            .serve(runtime, move |_, call: AfterPurge<SearchLogs>| invoker.clone().search_here(call.0, call.1, call.2));
    }

    /// The key of the log `name` for something that began on this node at `start_ms`. `None` if its generation has ended.
    pub(crate) fn log_key_since(&self, namespace: &EntityName, name: &str, start_ms: u64) -> Option<String> {
        let context = &self.0.context;
        let generation = context.generations.current(namespace);
        (start_ms >= generation.since_ms).then(|| log_key(namespace, generation.number, name))
    }

    pub(crate) fn app_logs(&self) -> Option<&AppLogs> {
        self.0.context.logs.as_ref()
    }

    /// Writes the queued lines now.
    pub async fn flush_logs(&self) {
        if let Some(logs) = &self.0.context.logs {
            logs.flush(self.0.context.space().was_short()).await;
        }
    }
}

fn add(gathered: &mut Gathered, node: &str, lines: Vec<Line>, warnings: Vec<String>) {
    gathered.lines.extend(lines.into_iter().map(|line| (node.to_owned(), line)));
    gathered.warnings.extend(warnings.iter().map(|warning| format!("Node '{node}' {warning}.")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filtered_calls_are_frozen() {
        assert_eq!([Filtered::<FollowLogs>::ID, Filtered::<SearchLogs>::ID], [223, 224]);
        whisp_testkit::frozen::assert_sample::<Filtered<u8>>("filtered");
        assert_eq!([AfterPurge::<FollowLogs>::ID, AfterPurge::<SearchLogs>::ID], [227, 228]);
        whisp_testkit::frozen::assert_sample::<AfterPurge<u8>>("after-purge");
    }
}
