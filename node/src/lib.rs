//! The Whisp node: HTTP API, administration and CLI, on top of the invocation, cluster and container crates.
//!
//! Start reading at `docs/internals/architecture.md`. A module uses only those above it in this table, and a test checks that.
//!
//! | Module | Job |
//! | --- | --- |
//! | `backup_encryption` | The keys of backups, and reading and writing age files |
//! | `config` | The configuration file and its checks |
//! | `metrics` | The node's registry and its text formats |
//! | `shared_settings` | The settings that all nodes follow together |
//! | `disk_meter` | Measures what uses the data directory's disk |
//! | `backup` | Takes and restores backups |
//! | `sso` | Sign-in providers and their rules |
//! | `notifications` | Delivers the notices of incidents |
//! | `rollouts` | Drives the rollouts of apps |
//! | `app_schedules` | Follows the schedules that apps' versions declare |
//! | `record_deletion` | Deletes records on the request of an owner or an operator |
//! | `dependents` | Finds what depends on a thing that is about to be deleted or replaced |
//! | `hold_release` | Ends the holds that are no longer needed |
//! | `admin` | The admin API, and the diagnosis of the cluster |
//! | `legacy` | Migrates the data of older releases while a node starts |
//! | `incidents` | Turns failures and the diagnosis into incidents |
//! | `api` | The HTTP API |
//! | `node` | Starts and stops all of the above |
//! | `workers` | The subcommands that the node starts in sandboxes |
//! | `cli` | The commands that need a local node |

// The client is only `main.rs` and `whisp-cli`.
#![cfg(feature = "server")]
// A gateway call nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

pub mod admin;
pub mod api;
mod app_schedules;
pub mod backup;
mod backup_encryption;
pub mod cli;
pub mod config;
mod dependents;
mod disk_meter;
mod hold_release;
mod incidents;
#[cfg(test)]
mod layering;
mod legacy;
pub mod metrics;
pub mod node;
mod notifications;
mod record_deletion;
mod rollouts;
mod shared_settings;
mod sso;
pub mod workers;

use whisp_base::allocations::CountingAllocator;

/// A node allocates a few dozen small things per invocation on one thread and frees half of them on another.
#[global_allocator]
static ALLOCATOR: CountingAllocator<mimalloc::MiMalloc> = CountingAllocator(mimalloc::MiMalloc);
