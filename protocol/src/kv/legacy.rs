//! The encoding of a [`Write`], which has no field for the writer.
//!
//! The writer travels as a last [`Change`]: a check that the key of its receipt does not have the write's number as its
//! version.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Change, Condition, Effect, Write,
    writer::{KEY_PREFIX, Writer},
};

impl Serialize for Write {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { namespace, origin, request, max_bytes, depth, changes, writer } = self;
        let marker: Option<Change> = writer.as_ref().map(marker_of);
        let changes: Vec<&Change> = changes.iter().chain(&marker).collect();
        (namespace, origin, request, max_bytes, depth, changes).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Write {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (namespace, origin, request, max_bytes, depth, mut changes) =
            <(_, _, _, _, _, Vec<Change>)>::deserialize(deserializer)?;
        let writer: Option<Writer> = changes.last().and_then(writer_of);
        if writer.is_some() {
            changes.pop();
        }
        Ok(Self { namespace, origin, request, max_bytes, depth, changes, writer })
    }
}

fn marker_of(writer: &Writer) -> Change {
    Change { key: writer.receipt_key(), condition: Condition::NotVersion(writer.number), effect: Effect::Check }
}

fn writer_of(change: &Change) -> Option<Writer> {
    let Change { key, condition: Condition::NotVersion(number), effect: Effect::Check } = change else { return None };
    Some(Writer { name: key.strip_prefix(KEY_PREFIX)?.to_owned(), number: *number })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EntityName, NodeId, SessionId, codec, command::Origin};

    #[test]
    fn a_writer_has_its_frozen_bytes() {
        let write = Write {
            namespace: EntityName::new("n").unwrap(),
            origin: Origin { session: SessionId { node: NodeId(1), incarnation: 2 }, sequence: 3 },
            request: None,
            max_bytes: 4,
            depth: 7,
            changes: vec![Change { key: "k".to_owned(), condition: Condition::NotVersion(5), effect: Effect::Check }],
            writer: Some(Writer { name: "a".to_owned(), number: 6 }),
        };
        let frozen = "01 01000000000000006e 0100000000000000 0200000000000000 0300000000000000 00 \
            0400000000000000 07 0200000000000000 01000000000000006b 040000000500000000000000 00000000 \
            03000000000000007e7761 040000000600000000000000 00000000";
        assert_eq!(hex::encode(codec::encode(&write)), frozen.replace(' ', ""));
        for write in [Write { writer: None, ..write.clone() }, write] {
            assert_eq!(codec::decode::<Write>(&codec::encode(&write)).unwrap(), write);
        }
    }
}
