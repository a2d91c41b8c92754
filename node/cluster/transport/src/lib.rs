//! Communication between nodes. Knows nothing of Raft or storage.
//!
//! | module | job |
//! | --- | --- |
//! | [`peers`] | authenticated, encrypted calls over TCP |
//! | [`gossip`] | chitchat over encrypted UDP datagrams |
//! | [`liveness`] | which nodes are alive, their addresses and their load |
//! | `keyring` | the keys derived from the cluster token |

pub mod gossip;
pub mod keyring;
pub mod liveness;
pub mod peers;
