//! Tests of the store from outside: one file per promise.

mod checksums;
mod clocks;
mod cluster;
mod crash;
mod damage;
mod limits;
mod network;
mod offline;
mod own;
mod reads;
mod replicas;
mod restore;
mod snapshots;
mod suite;
mod support;
