//! Encrypts the arguments of accepted feed, catalog and web invocations, which hold the caller's key, cookies or a
//! server's credentials. A blocking call is accepted too if it gets no container in time.
//!
//! Plain arguments are a JSON object or array. Encrypted ones are a JSON string in base64.

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{codec, command::AcceptedWork, json::Members, level::Feature};
use whisp_containers::kinds::BUILTIN;

use crate::{entities::resolved::ResolvedAction, invoke::Invoker};

impl Invoker {
    /// `work` as its shard stores it.
    pub(super) fn encode_work(&self, work: &AcceptedWork, action: &ResolvedAction) -> Vec<u8> {
        let has_secrets = action.action.exec.kind() == BUILTIN
            || action.action.annotations.get("feed").is_some()
            || has_headers(&work.arguments);
        if !has_secrets || self.0.parts.groups.require(Feature::Feeds).is_err() {
            return codec::encode(work);
        }
        let arguments = as_arguments(&self.seal(work.activation_id, &work.arguments));
        codec::encode(&AcceptedWork { arguments, ..work.clone() })
    }

    /// Decrypts the arguments of stored `work` if they are encrypted. Returns false if that fails.
    pub(super) fn unseal_arguments(&self, work: &mut AcceptedWork) -> bool {
        let Some(text) = work.arguments.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return true };
        let plain = STANDARD.decode(text).ok().and_then(|sealed| self.unseal(work.activation_id, &sealed));
        plain.map(|plain| work.arguments = plain).is_some()
    }
}

/// Whether `arguments` hold the headers of an HTTP request: a web call's, or those that an action has passed on.
fn has_headers(arguments: &str) -> bool {
    const HEADERS: &str = "__ow_headers";
    // The search spares other payloads the parsing.
    memchr::memmem::find(arguments.as_bytes(), HEADERS.as_bytes()).is_some()
        && Members::parse(arguments).is_ok_and(|members| members.get(HEADERS).is_some())
}

/// The stored form of `sealed` arguments.
pub(super) fn as_arguments(sealed: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(sealed))
}
