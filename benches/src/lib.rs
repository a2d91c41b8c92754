//! Benchmarks of the `whisp` binary, each beside a floor or a peer from the same run.
//!
//! - [`sections`]: one file per benchmark, with its targets
//! - [`comparison`]: interleaved rounds of several systems; [`profile`]: where their CPU time goes
//! - [`whisp`], [`cluster`]: the nodes under test, as real processes
//! - `slow_link`: a relay with a delay between two nodes; `shaped_link`: a link that the kernel limits
//! - `shaped_lan`: several hosts on a switch, each with such a link
//! - [`floor`]: bare interpreters that answer the same call without a platform (`floors/bare.{js,py}`, `floors/app.mjs`)
//! - [`peers`]: nginx, Caddy, workerd and etcd; [`docker`]: a container without a platform; [`kafka`]: a broker and kcat
//! - [`load`]: closed and open loops of clients, which call an [`endpoint`] through [`http`] or [`chunked`]
//! - `generators`: load from wrk and h2load
//! - `sign_in`: a browser's cookie for a team app
//! - [`machine`], [`process`]: facts about the machine and its disk, and child processes
//! - [`report`]: tables with ratios and targets, and the same as JSON
//! - [`plot`], [`capacity`]: the picture and the capacity model, both made from a [`saved`] report
//! - `page`: the tables and plots of the manual's performance page
//!
//! `docs/internals/benchmarks.md` describes the method. The program uses one thread, which leaves the other cores to
//! the measured systems.

mod canvas;
pub mod capacity;
pub mod chunked;
pub mod cluster;
pub mod comparison;
pub mod docker;
pub mod endpoint;
pub mod floor;
mod generators;
pub mod http;
pub mod kafka;
pub mod load;
pub mod machine;
pub mod page;
pub mod peers;
pub mod plot;
pub mod process;
pub mod profile;
pub mod report;
pub mod saved;
pub mod sections;
mod shaped_lan;
mod shaped_link;
pub mod sign_in;
mod slow_link;
pub mod whisp;
