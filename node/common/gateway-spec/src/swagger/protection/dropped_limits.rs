//! Refuses a document that ends a rate limit without saying so. An empty list says so, and so does a changed one.

use serde_json::{Value, json};

use super::{DELETED, deleted::Route, list, members, operation_name, operations};
use crate::policy::LIMIT_FIELDS;

/// Refuses `after` if it has no list where `before` has a limit, unless the limit has only moved.
///
/// # Errors
/// The text for the document's author.
pub(super) fn check(before: &Value, after: &Value) -> Result<(), String> {
    let field = LIMIT_FIELDS[0];
    if lacks_shared_limit(before, after) {
        return Err(format!(
            "The API has a rate limit, but the new document lacks it. Keep its '{field}', or end the limit with \
             \"{field}\": [] at the top of the document."
        ));
    }
    let Some(names) = list(&lacking_own_limit(before, after)) else { return Ok(()) };
    Err(format!(
        "The new document lacks the rate limits of {names}. `wsk api get` drops them; export with `whisp api get`. To end \
         them on purpose, give the operation \"{field}\": []."
    ))
}

/// Lets `after` pass [`check`] with its meaning unchanged.
pub(super) fn state(before: &Value, after: &mut Value) {
    let names = lacking_own_limit(before, after);
    if lacks_shared_limit(before, after) {
        after[LIMIT_FIELDS[0]] = json!([]);
    }
    for (path, item) in after.get_mut("paths").and_then(Value::as_object_mut).into_iter().flatten() {
        for (verb, operation) in item.as_object_mut().into_iter().flatten() {
            if names.contains(&operation_name(path, verb)) {
                operation[LIMIT_FIELDS[0]] = json!([]);
            }
        }
    }
}

fn lacks_shared_limit(before: &Value, after: &Value) -> bool {
    let operations = operations(after);
    let has_moved = !operations.is_empty() && operations.values().all(|operation| has_all_of(operation, before));
    limits(before).next().is_some() && !states_limits(after) && !has_moved
}

/// The operations that serve the requests of an earlier or a deleted one, and are silent about its limits.
fn lacking_own_limit(before: &Value, after: &Value) -> Vec<String> {
    let served = operations(before);
    let earlier = served.iter().map(|(name, operation)| (name, *operation)).chain(members(&before[DELETED]));
    let limited: Vec<Route<'_>> = earlier
        .filter(|(_, operation)| !has_all_of(after, operation))
        .filter_map(|(name, _)| Route::of(name))
        .collect();
    // `ANY` also takes the requests of a method that has no operation of its own any more.
    let current = operations(after);
    let routes: Vec<Route<'_>> = current.keys().filter_map(|name| Route::of(name)).collect();
    let takes_over = |own: &Route<'_>| limited.iter().any(|it| it == own || own.overlaps(it) && !routes.contains(it));
    let silent = current.iter().filter(|(_, operation)| !states_limits(operation));
    silent
        .filter(|(name, _)| Route::of(name).is_some_and(|own| takes_over(&own)))
        .map(|(name, _)| name.clone())
        .collect()
}

fn states_limits(holder: &Value) -> bool {
    LIMIT_FIELDS.iter().any(|field| holder[field].is_array())
}

fn has_all_of(holder: &Value, other: &Value) -> bool {
    limits(other).all(|wanted| limits(holder).any(|limit| limit == wanted))
}

fn limits(holder: &Value) -> impl Iterator<Item = &Value> {
    LIMIT_FIELDS.iter().filter_map(|field| holder[field].as_array()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(shared: &Value, path: &str, own: &Value) -> Value {
        json!({ "x-ibm-rate-limit": shared, "paths": { path: { "get": { "x-gateway-rate-limit": own } } } })
    }

    #[test]
    fn only_an_unstated_end_of_a_limit_is_refused() {
        let [hourly, daily] = ["hour", "day"].map(|unit| json!([{ "rate": 1, "unit": unit }]));
        let (hourly, daily, empty, absent) = (&hourly, &daily, &json!([]), &Value::Null);
        for (before, after, is_refused) in [
            ((hourly, absent), (absent, absent), true),
            ((absent, hourly), (absent, absent), true),
            ((absent, hourly), (empty, absent), true),
            ((daily, hourly), (daily, absent), true),
            ((daily, hourly), (absent, hourly), true),
            ((hourly, absent), (empty, absent), false),
            ((hourly, absent), (daily, absent), false),
            ((absent, hourly), (absent, empty), false),
            ((hourly, absent), (absent, hourly), false),
            ((absent, hourly), (hourly, absent), false),
            ((empty, empty), (absent, absent), false),
        ] {
            let before = document(before.0, "/a/{id}", before.1);
            let mut after = document(after.0, "/a/{key}", after.1);
            assert_eq!(check(&before, &after).is_err(), is_refused, "{before} {after}");
            state(&before, &mut after);
            assert_eq!(check(&before, &after), Ok(()));
        }
    }

    #[test]
    fn a_limit_belongs_to_the_requests_of_its_operation() {
        let limited = json!({ "x-ibm-rate-limit": [{ "rate": 1, "unit": "day" }] });
        let any = "x-whisp-any-method";
        for before in [json!({ "paths": { "/a": { "get": limited } } }), json!({ DELETED: { "GET /a": limited } })] {
            let is_refused = |item: Value| check(&before, &json!({ "paths": { "/a": item } })).is_err();
            assert!(is_refused(json!({ "get": {} })) && is_refused(json!({ any: {} })));
            assert!(!is_refused(json!({ "post": {} })) && !is_refused(json!({ "get": limited, any: {} })));
        }
    }
}
