//! Reads a JSON Web Key Set (RFC 7517).

use std::ops::RangeInclusive;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

const MAX_KEYS: usize = 64;
const MAX_KEY_ID_BYTES: usize = 256;
/// 2,048 to 4,096 bits. The upper bound limits what one signature check costs.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=512;
const EXPONENT_BYTES: RangeInclusive<usize> = 1..=4;

/// A public key that verifies signatures.
pub struct SigningKey {
    pub id: Option<String>,
    algorithms: Vec<Algorithm>,
    pub decoding: DecodingKey,
}

impl SigningKey {
    /// Whether this key may have signed a token with this header.
    pub fn fits(&self, key_id: Option<&str>, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm) && (key_id.is_none() || self.id.is_none() || self.id.as_deref() == key_id)
    }
}

/// Skips keys of other types and purposes, which key sets commonly include.
pub(super) fn parse(document: &[u8]) -> Result<Vec<SigningKey>, String> {
    let set: Value = serde_json::from_slice(document).unwrap_or_default();
    let keys = set["keys"].as_array().ok_or("the key set is not a JSON object with 'keys'")?;
    let keys: Vec<SigningKey> = keys.iter().filter_map(signing_key).collect();
    match keys.len() {
        0 => Err("the key set has no signing key of type RSA (2048 to 4096 bits), P-256, P-384 or Ed25519".to_owned()),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("the key set has more than {MAX_KEYS} signing keys")),
    }
}

fn signing_key(key: &Value) -> Option<SigningKey> {
    let text = |name: &str| key[name].as_str();
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
    let number = |name: &str, sizes: RangeInclusive<usize>| {
        let digits: Vec<u8> = bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect();
        sizes.contains(&digits.len()).then_some(digits)
    };
    // The length check also prevents a panic: jsonwebtoken slices an Ed25519 key without one.
    let coordinate = |name: &str, size: usize| bytes(name).filter(|bytes| bytes.len() == size);
    let point =
        |size| Some(DecodingKey::from_ec_der(&[vec![4], coordinate("x", size)?, coordinate("y", size)?].concat()));

    let verifies = key["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|name| name == "verify"));
    let id = text("kid");
    if !verifies || text("use").is_some_and(|usage| usage != "sig") || id.is_some_and(|id| id.len() > MAX_KEY_ID_BYTES)
    {
        return None;
    }
    let (mut algorithms, decoding) = match (text("kty")?, text("crv")) {
        ("RSA", _) => (
            AlgorithmFamily::Rsa.algorithms().to_vec(),
            DecodingKey::from_rsa_raw_components(&number("n", MODULUS_BYTES)?, &number("e", EXPONENT_BYTES)?),
        ),
        ("EC", Some("P-256")) => (vec![Algorithm::ES256], point(32)?),
        ("EC", Some("P-384")) => (vec![Algorithm::ES384], point(48)?),
        ("OKP", Some("Ed25519")) => (vec![Algorithm::EdDSA], DecodingKey::from_ed_der(&coordinate("x", 32)?)),
        _ => return None,
    };
    if let Some(stated) = text("alg") {
        let stated: Algorithm = stated.parse().ok()?;
        algorithms.retain(|algorithm| *algorithm == stated);
    }
    (!algorithms.is_empty()).then(|| SigningKey { id: id.map(str::to_owned), algorithms, decoding })
}
