//! `activation active --by-key`.

use serde::Deserialize;

use super::{active::Item, time};
use crate::{
    Error,
    commands::table::print_table,
    output::{self, clean},
};

#[derive(Deserialize)]
pub(super) struct OrderingKey {
    action: String,
    pub key: String,
    count: u32,
    limit: u32,
    since: u64,
    attempt: u32,
    node: Option<String>,
    pub head: Item,
}

pub(super) fn print(keys: &[OrderingKey]) -> Result<(), Error> {
    let now_ms = time::ago(0);
    let header = ["ACTION", "KEY", "COUNT", "AGE", "WAITS FOR", "STATE"];
    print_table(&header, keys.iter().map(|key| key.row(now_ms)))?;
    if !keys.is_empty() {
        output::stderr_line("To let a key continue, cancel what it waits for: whisp activation cancel ID");
    }
    if keys.iter().any(|key| key.head.due.is_some()) {
        output::stderr_line("To end a backoff after a repair: whisp activation retry ID");
    }
    Ok(())
}

impl OrderingKey {
    fn row(&self, now_ms: u64) -> Vec<String> {
        let age_seconds = now_ms.saturating_sub(self.since) / 1000;
        let full = if self.count >= self.limit { " full" } else { "" };
        let cells: [String; 6] = [
            self.action.clone(),
            self.key.clone(),
            format!("{}/{}{full}", self.count, self.limit),
            time::duration(age_seconds * 1000),
            self.head.activation_id.clone(),
            self.head.with_step(&self.state()),
        ];
        cells.iter().map(|cell| clean(cell).into_owned()).collect()
    }

    fn state(&self) -> String {
        if let Some(ahead) = &self.head.waits_for {
            return format!("waiting for the key {}", ahead.key);
        }
        if let Some(due) = self.head.due {
            return format!("in backoff until {} after attempt {}", time::local(due), self.attempt.saturating_sub(1));
        }
        let state =
            self.node.as_ref().map_or("waiting for a container".to_owned(), |node| format!("running on {node}"));
        if self.attempt > 1 { format!("{state}, attempt {}", self.attempt) } else { state }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_row_says_what_the_key_waits_for_without_control_characters() {
        let row = |key: &Value| serde_json::from_value::<OrderingKey>(key.clone()).unwrap().row(62_999);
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
