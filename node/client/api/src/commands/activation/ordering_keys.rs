//! `activation active --by-key`.

use whisp_public_api::bodies::activations::OrderingKey;

use super::{active::with_step, time};
use crate::{
    Error,
    commands::table::print_table,
    output::{self, clean},
};

pub(super) fn print(keys: &[OrderingKey]) -> Result<(), Error> {
    let now_ms = time::ago(0);
    let header = ["ACTION", "KEY", "COUNT", "AGE", "WAITS FOR", "STATE"];
    print_table(&header, keys.iter().map(|key| row(key, now_ms)))?;
    if !keys.is_empty() {
        output::stderr_line("To let a key continue, cancel what it waits for: whisp activation cancel ID");
    }
    if keys.iter().any(|key| key.head.due.is_some()) {
        output::stderr_line("To end a backoff after a repair: whisp activation retry ID");
    }
    Ok(())
}

fn row(key: &OrderingKey, now_ms: u64) -> Vec<String> {
    let age_seconds = now_ms.saturating_sub(key.since) / 1000;
    let full = if key.count >= key.limit { " full" } else { "" };
    let cells: [String; 6] = [
        key.action.clone(),
        key.key.clone(),
        format!("{}/{}{full}", key.count, key.limit),
        time::duration(age_seconds * 1000),
        key.head.activation_id.clone(),
        with_step(&key.head, &state(key)),
    ];
    cells.iter().map(|cell| clean(cell).into_owned()).collect()
}

fn state(key: &OrderingKey) -> String {
    if let Some(ahead) = &key.head.waits_for {
        return format!("waiting for the key {}", ahead.key);
    }
    // In this list, only a rate gives a reason.
    if key.head.wait_reason.is_some() {
        return "waiting for its key-rate".to_owned();
    }
    if let Some(due) = key.head.due {
        return format!("in backoff until {} after attempt {}", time::local(due), key.attempt.saturating_sub(1));
    }
    let state = key.node.as_ref().map_or("waiting for a container".to_owned(), |node| format!("running on {node}"));
    if key.attempt > 1 { format!("{state}, attempt {}", key.attempt) } else { state }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_row_says_what_the_key_waits_for_without_control_characters() {
        let row = |key: &Value| row(&serde_json::from_value(key.clone()).unwrap(), 62_999);
        let id = "0".repeat(32);
        let head = json!({ "activationId": id, "name": "a", "state": "queued", "created": 0 });
        let mut key = json!({ "action": "/n/a", "key": "\u{1b}[2J", "count": 3, "limit": 3, "since": 1000 });
        (key["attempt"], key["head"]) = (json!(1), head);
        assert_eq!(row(&key), ["/n/a", r"\u{1b}[2J", "3/3 full", "1m1s", &id, "waiting for a container"]);

        let mut blocked = key.clone();
        blocked["head"]["waitsFor"] = json!({ "key": "t/\n", "activationId": id });
        assert_eq!(row(&blocked)[5], r"waiting for the key t/\n");

        (key["attempt"], key["node"]) = (json!(2), json!("n1"));
        key["head"]["current"] = json!({ "name": "step" });
        assert_eq!(row(&key)[5], "running on n1, attempt 2 (at step)");
    }
}
