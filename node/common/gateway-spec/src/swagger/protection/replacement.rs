//! Finds the requests that a new document of an API protects less than the old one.
//!
//! Names do not tell that, because a path also serves longer ones, and its parameters can be renamed. So a sample request
//! for each operation of either document is routed through both.

use std::collections::BTreeSet;

use super::list;
use crate::{
    policy::{OperationPolicy, Requirement},
    router::Segment,
    swagger::{ANY, Definition, METHODS, Operation, paths},
};

/// How much of one kind of protection a policy has.
type Strength = fn(&OperationPolicy) -> usize;

/// The warnings about the operations that lose their credentials, scopes or rate limits if `after` replaces `before`.
pub fn replacement_warnings(before: &Definition, after: &Definition) -> Vec<String> {
    let routed = routed_samples(before, after);
    let losers = |strength: Strength| -> BTreeSet<&str> {
        let weakened = routed.iter().filter(|(earlier, operation)| match earlier {
            Some(earlier) => strength(&earlier.policy) > strength(&operation.policy),
            // A new operation may be public on purpose. It loses something only if the API's own policy ends.
            None => {
                strength(before.policy.inherited())
                    > strength(after.policy.inherited()).max(strength(&operation.policy))
            }
        });
        weakened.map(|(_, operation)| &*operation.name).collect()
    };
    let listed = |names: &BTreeSet<&str>| list(&Vec::from_iter(names.iter().map(ToString::to_string)));

    let opened = losers(|policy| policy.requires_credentials().into());
    let unscoped = &losers(|policy| requires_scope(policy).into()) - &opened;
    let unlimited = losers(|policy| policy.limits.len());
    let warnings = [
        listed(&opened).map(|names| format!("lets anyone call {names} without a key or token")),
        listed(&unscoped).map(|names| format!("requires no scope any more for {names}")),
        listed(&unlimited).map(|names| format!("ends the rate limits of {names}")),
    ];
    warnings.into_iter().flatten().map(|change| format!("The new document of {} {change}.", after.base_path)).collect()
}

/// For each sample request that `after` serves, its operation in `before` and in `after`.
pub(super) fn routed_samples<'a>(
    before: &'a Definition,
    after: &'a Definition,
) -> Vec<(Option<&'a Operation>, &'a Operation)> {
    let samples = before.operations.iter().chain(&after.operations).flat_map(sample_requests);
    samples.filter_map(|request| Some((route(before, &request), route(after, &request)?))).collect()
}

struct SampleRequest {
    method: &'static str,
    segments: Vec<String>,
}

fn sample_requests(operation: &Operation) -> impl Iterator<Item = SampleRequest> {
    let path = operation.name.split_once(' ').map_or("", |(_, path)| path);
    let sample = |segment| match segment {
        Segment::Literal(text) => text,
        // No literal segment has this form.
        Segment::Parameter(_) => "{}".to_owned(),
    };
    let segments: Vec<String> = paths::template(path).into_iter().flatten().map(sample).collect();
    let methods = METHODS.into_iter().filter(|method| [*method, ANY].contains(&operation.method));
    methods.map(move |method| SampleRequest { method, segments: segments.clone() })
}

fn route<'a>(api: &'a Definition, request: &SampleRequest) -> Option<&'a Operation> {
    let (_, indexes) = api.router.find(&request.segments)?;
    let with_method = |method| indexes.iter().map(|index| &api.operations[*index]).find(|it| it.method == method);
    with_method(request.method).or_else(|| with_method(ANY))
}

/// Whether `policy` accepts tokens, and only such that grant a scope.
fn requires_scope(policy: &OperationPolicy) -> bool {
    let scopes = |required: &Requirement| required.token.as_ref().map(|(_, scopes)| scopes.len());
    policy.requirements.iter().filter_map(scopes).min().is_some_and(|fewest| fewest > 0)
}
