//! A stand-in OpenID Connect issuer, `inputs/issuer.js`. It publishes the keys `rsa`, `p256`, `p384` and `ed`.

use std::process::Command;

use serde_json::{Value, json};

use super::{ServerProcess, free_address, program};
use crate::{client::Api, node::inputs};

pub struct Issuer {
    pub process: ServerProcess,
    pub url: String,
    api: Api,
}

impl Issuer {
    pub fn start() -> Option<Self> {
        let (node, address, mut process) = (program("node")?, free_address(), ServerProcess::new("issuer"));
        process.spawn(Command::new(node).arg(inputs().join("issuer.js")).arg(address.port().to_string()));
        process.wait_for_port(address);
        Some(Self { process, url: format!("http://{address}"), api: Api::new(address, "") })
    }

    /// A JWT signed with `key`: one of the four types, with any suffix after a dash for a further key of that type.
    ///
    /// # Panics
    /// If the issuer cannot sign it.
    pub fn sign(&self, key: &str, header: &Value, claims: &Value) -> String {
        let token = self.api.post("//sign", &json!({ "key": key, "header": header, "claims": claims })).expect(200);
        token.as_str().expect("a token").to_owned()
    }

    /// Replaces the key set.
    pub fn publish(&self, keys: &[&str]) {
        self.api.post("//publish", &json!(keys)).expect(200);
    }

    /// Sets how the device flow goes. `issuer.js` lists the members.
    pub fn script(&self, script: &Value) {
        self.api.post("//script", script).expect(200);
    }

    /// How often the key set was downloaded.
    ///
    /// # Panics
    /// If the issuer does not answer.
    pub fn downloads(&self) -> u64 {
        self.api.get("//downloads").expect(200).as_u64().expect("a count")
    }
}
