//! A follower's position on every node, as the text that it sends back.

use std::{collections::BTreeMap, fmt, str::FromStr};

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use super::NANOS_PER_MS;

/// The stamps of the last lines that a follower got from one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub apps: u64,
    pub activations: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveCursor {
    /// Where the apps' lines begin on a node that has not answered yet.
    start: u64,
    nodes: BTreeMap<NodeId, Position>,
}

impl LiveCursor {
    /// Before the lines that apps wrote at `unix_ms`, and before all lines of running activations.
    pub fn since(unix_ms: u64) -> Self {
        Self { start: unix_ms.saturating_mul(NANOS_PER_MS).saturating_sub(1), nodes: BTreeMap::new() }
    }

    pub fn position(&self, node: NodeId) -> Position {
        self.nodes.get(&node).copied().unwrap_or(Position { apps: self.start, activations: 0 })
    }

    pub fn advance(&mut self, node: NodeId, position: Position) {
        self.nodes.insert(node, position);
    }
}

impl fmt::Display for LiveCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.start)?;
        self.nodes.iter().try_for_each(|(node, at)| write!(f, "-{:x}.{:x}.{:x}", node.0, at.apps, at.activations))
    }
}

impl FromStr for LiveCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let number = |digits: &str| u64::from_str_radix(digits, 16).map_err(drop);
        let node = |part: &str| match part.split('.').collect::<Vec<_>>()[..] {
            [node, apps, activations] => {
                Ok((NodeId(number(node)?), Position { apps: number(apps)?, activations: number(activations)? }))
            }
            _ => Err(()),
        };
        let mut parts = text.split('-');
        Ok(Self { start: number(parts.next().ok_or(())?)?, nodes: parts.map(node).collect::<Result<_, _>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_as_text_and_a_new_node_begins_at_its_start() {
        let mut cursor = LiveCursor::since(2);
        cursor.advance(NodeId(17), Position { apps: u64::MAX, activations: 5 });
        assert_eq!(cursor.to_string().parse(), Ok(cursor.clone()));
        assert_eq!(cursor.position(NodeId(1)), Position { apps: 1_999_999, activations: 0 });
        for invalid in ["", "x", "1-", "1-2.3", "1-2.3.4.5"] {
            assert_eq!(invalid.parse::<LiveCursor>(), Err(()), "{invalid}");
        }
    }
}
