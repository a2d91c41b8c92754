//! What the shard reports about busy ordering keys.

use std::sync::Arc;

use protocol::{
    FullyQualifiedName,
    envelope::Envelope,
    ordering::{
        OrderingKeys, OrderingTerms,
        status::{KeyQuery, Predecessor},
    },
};

use super::*;
use crate::query::ordering::{page, page_of_shard, predecessor};

fn action(name: &str) -> FullyQualifiedName {
    FullyQualifiedName::parse(&format!("ns/{name}")).unwrap()
}

/// Activation 2 has two keys, and is the head of only one. The names sort differently than the ages.
fn busy_shard() -> Shard {
    let mut shard = Shard::default();
    for (n, name, rows) in [(1, "a", &["z"][..]), (2, "a", &["y", "z"]), (3, "ab", &["z"]), (4, "a", &["x"])] {
        let ordering = Some(OrderingTerms { action: action(name), keys: OrderingKeys::in_group("t", rows), limit: 9 });
        let work = Envelope { ordering, terms: None, work: None }.encode();
        let accept = Accept { owner: session(1, 1), work, if_lost: record(id(n)), started: false, backlog_limit: 9 };
        shard.run(&ShardOp::Accept(Arc::new(accept)));
    }
    shard
}

#[test]
fn keys_are_filtered_and_sorted_by_age() {
    let shard = busy_shard();
    let heads = |name: Option<&str>, key: Option<&str>, limit: u32| -> Vec<ActivationId> {
        let query = KeyQuery { namespace: namespace(), action: name.map(action), key: key.map(str::to_owned), limit };
        page(&shard.state, &query).unwrap().oldest.iter().map(|key| key.head.root.id).collect()
    };
    assert_eq!(heads(None, None, 3), [1, 2, 3].map(id));
    assert_eq!(heads(Some("a"), None, 9), [1, 2, 4].map(id));
    assert_eq!(heads(None, Some("t/z"), 9), [1, 3].map(id));
    assert_eq!(heads(Some("ab"), Some("t/z"), 9), [id(3)]);
    assert!(heads(Some("a"), Some("t"), 9).is_empty());
}

#[test]
fn a_head_names_the_other_key_that_it_waits_for() {
    let shard = busy_shard();
    let all = page_of_shard(&shard.state, 2).unwrap();
    let ahead = Some(Predecessor { key: "t/z".to_owned(), activation_id: id(1) });
    let found: Vec<_> = all.oldest.iter().map(|key| (key.key.as_str(), key.count, &key.waits_for)).collect();
    assert_eq!(found, [("t/z", 2, &None), ("t/y", 1, &ahead)]);
    assert_eq!((all.keys, all.waiting), (4, 1));

    assert_eq!(predecessor(&shard.state, &namespace(), id(2)).unwrap(), ahead);
    assert_eq!(predecessor(&shard.state, &EntityName::new("other").unwrap(), id(2)).unwrap(), None);
}
