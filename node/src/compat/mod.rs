//! The released forms of this crate's interface. Other code in this crate does not use them.
//!
//! A struct whose fields are all public cannot grow, so each one here converts to a complete private type:
//!
//! | Released | Private |
//! | --- | --- |
//! | `Config`, `Settings` | `config::NodeConfig` |
//! | `Overrides` | `config::Raw` |
//! | `AppState` | `api::ApiState` |
//! | `Admin`, `StatusSource` | `admin::AdminState`, `admin::StatusCollector` |

pub mod admin;
pub mod api;
pub mod config;
mod node;
pub mod paths;
