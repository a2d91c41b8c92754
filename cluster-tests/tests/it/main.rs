//! Tests of whole nodes and clusters, linked as one program. Run them with cargo-nextest: `.config/nextest.toml` says
//! which may run together. Tests in a module named `slow` run only in `./dev test --full`.

mod backup;
mod balancer;
mod chaos;
mod clients;
mod cluster;
mod code_cache;
mod connections;
mod crash;
mod disk;
mod docker;
mod escapes;
mod examples;
mod flows;
mod functions;
mod hostile;
mod kinds;
mod leases;
mod libraries;
mod load;
mod members;
mod npm_client;
mod overlap;
mod overload;
mod placement;
mod power;
mod real_functions;
mod records;
mod secrets;
mod systemd;
mod throttling;
mod timers;
mod upgrade;
