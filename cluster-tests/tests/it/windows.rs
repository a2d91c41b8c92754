//! The client for Windows, run under Wine against a real node.

mod slow;
mod wine;
