//! Encryption of parameter values at rest.
//!
//! The format is interchangeable with OpenWhisk's: AES-GCM over the value's JSON text, stored as base64 of the nonce
//! length (four bytes, big-endian), the nonce, the ciphertext and a 16-byte tag. The parameter's `encryption` field
//! holds the key id.
//!
//! Values are encrypted when an action or package is written, and decrypted when the action runs. Persisted accepted
//! work does not contain them.
//!
//! Source: apache/openwhisk `ParameterEncryption.scala`, `application.conf` (`parameter-storage`).

use std::{collections::BTreeMap, fmt, sync::Arc};

use aes_gcm::{
    Aes128Gcm, AesGcm, KeyInit,
    aead::{Aead, consts::U128},
    aes::Aes256,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    ErrorCode, RawJson,
    entity::{Parameter, Parameters},
};
use rand::RngCore;
use whisp_cluster::blobs::files::sha256;

use crate::EntityError;

/// The keys of a node and which of them new values are encrypted with. The same on all nodes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Keyring {
    current: Option<String>,
    /// The cluster's current key, if this node lacks it.
    missing: Option<String>,
    keys: Arc<BTreeMap<String, Cipher>>,
}

/// OpenWhisk's two schemes, which differ in the nonce, too.
enum Cipher {
    Aes128(Box<Aes128Gcm>),
    Aes256(Box<AesGcm<Aes256, U128>>),
}

/// An invalid key configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    #[error("invalid key id '{0}': expected aes-128 or aes-256, optionally followed by a slash and a name")]
    Id(String),
    /// The message never includes key material.
    #[error("the key '{id}' is not base64 of {bytes} bytes")]
    Key { id: String, bytes: usize },
    #[error("there is no key '{0}'")]
    Missing(String),
}

/// A decryption failure. Safe to show to the caller, who can also see the parameter name and key id in the action.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnlockError {
    #[error("The parameter '{parameter}' is encrypted with the key '{id}', which is not configured.")]
    NoKey { parameter: String, id: String },
    #[error(
        "The parameter '{parameter}' cannot be decrypted: the key '{id}' is not the one that it was encrypted with, or the value is damaged."
    )]
    WrongKey { parameter: String, id: String },
}

impl Keyring {
    /// `current`: an id of `keys`; `None` or `off` or `noop`: values are stored as they come. `keys`: base64 by id; an
    /// id is `aes-128` or `aes-256`, as OpenWhisk knows them, or one of these with `/` and a name, for a second key of
    /// a kind.
    ///
    /// # Errors
    /// [`KeyringError`]
    pub fn new(current: Option<&str>, keys: &BTreeMap<String, String>) -> Result<Self, KeyringError> {
        let keys = keys
            .iter()
            .map(|(id, key)| Ok((id.clone(), Cipher::new(id, key)?)))
            .collect::<Result<BTreeMap<_, _>, _>>()?;
        let current = match current {
            None | Some("off" | "noop") => None,
            Some(id) if keys.contains_key(id) => Some(id.to_owned()),
            Some(id) => return Err(KeyringError::Missing(id.to_owned())),
        };
        Ok(Self { current, missing: None, keys: Arc::new(keys) })
    }

    /// The ID of the key for new values, or `off`.
    pub fn current_id(&self) -> &str {
        self.current.as_ref().or(self.missing.as_ref()).map_or("off", String::as_str)
    }

    /// These keys, in a cluster that encrypts with `id`. `is_same_key`: whether this node has the cluster's key of that ID.
    #[must_use]
    pub fn with_current(&self, id: &str, is_same_key: bool) -> Self {
        let (wanted, keys) = (scheme(id).map(|_| id.to_owned()), Arc::clone(&self.keys));
        match is_same_key && keys.contains_key(id) {
            true => Self { current: wanted, missing: None, keys },
            false => Self { current: None, missing: wanted, keys },
        }
    }

    /// Each key's ID, with a value that identifies the key without revealing it.
    pub fn fingerprints(&self) -> impl Iterator<Item = (&str, String)> {
        self.keys.iter().map(|(id, cipher)| {
            let sealed = cipher.seal(&[0; Cipher::LONGEST_NONCE][..cipher.nonce_len()], "whisp key fingerprint");
            (id.as_str(), hex::encode(&sha256(&sealed)[..8]))
        })
    }

    /// Like [`Self::lock`], but refuses to leave a value in the clear that the cluster would encrypt.
    pub(crate) fn try_lock(&self, parameters: Parameters) -> Result<Parameters, EntityError> {
        let is_clear = |parameter: &Parameter| parameter.encryption.is_none() && !parameter.value.is_null();
        match self.missing.as_ref().filter(|_| parameters.0.iter().any(is_clear)) {
            None => Ok(self.lock(parameters)),
            Some(id) => Err(EntityError::refused(
                ErrorCode::Unavailable,
                format!("This node lacks the key '{id}', with which the cluster encrypts parameters."),
            )),
        }
    }

    /// Whether new values are encrypted.
    pub fn locks(&self) -> bool {
        self.current.is_some()
    }

    /// Encrypts `parameters` for storage. Skips null values, and already encrypted ones so that a client can write back
    /// what it read.
    pub fn lock(&self, mut parameters: Parameters) -> Parameters {
        if let Some((id, cipher)) = self.current.as_ref().and_then(|id| self.keys.get_key_value(id)) {
            for parameter in &mut parameters.0 {
                if parameter.encryption.is_none() && !parameter.value.is_null() {
                    let mut nonce = [0; Cipher::LONGEST_NONCE];
                    rand::rng().fill_bytes(&mut nonce);
                    let sealed = cipher.seal(&nonce[..cipher.nonce_len()], parameter.value.as_str());
                    parameter.value = RawJson::string(&STANDARD.encode(sealed));
                    parameter.encryption = Some(id.clone());
                }
            }
        }
        parameters
    }

    /// Like [`Self::lock`], and also encrypts values of other keys again. A value that cannot be decrypted is
    /// unchanged.
    pub(super) fn relock(&self, mut parameters: Parameters) -> Parameters {
        for parameter in
            parameters.0.iter_mut().filter(|parameter| self.locks() && parameter.encryption != self.current)
        {
            if parameter.encryption.as_deref().and_then(scheme).is_some()
                && let Ok(value) = self.unlock(parameter)
            {
                (parameter.value, parameter.encryption) = (value, None);
            }
        }
        self.lock(parameters)
    }

    /// The value of `parameter` in the clear. One that was encrypted by other means, such as a client's own, stays as
    /// it is.
    ///
    /// # Errors
    /// [`UnlockError`]
    pub fn unlock(&self, parameter: &Parameter) -> Result<RawJson, UnlockError> {
        let Some(id) = parameter.encryption.as_deref().filter(|id| scheme(id).is_some()) else {
            return Ok(parameter.value.clone());
        };
        let named = || (parameter.key.to_string(), id.to_owned());
        let Some(cipher) = self.keys.get(id) else {
            let (parameter, id) = named();
            return Err(UnlockError::NoKey { parameter, id });
        };
        let text = parameter.value.read::<String>().ok();
        let sealed = text.and_then(|text| STANDARD.decode(text).ok());
        sealed.and_then(|sealed| cipher.open(&sealed)).and_then(|text| RawJson::parse(&text).ok()).ok_or_else(|| {
            let (parameter, id) = named();
            UnlockError::WrongKey { parameter, id }
        })
    }
}

impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        self.current == other.current && self.missing == other.missing && self.fingerprints().eq(other.fingerprints())
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<&String> = self.keys.keys().collect();
        f.debug_struct("Keyring").field("current", &self.current).field("keys", &ids).finish()
    }
}

/// The key size of `id` in bits, or `None` for an unknown scheme.
fn scheme(id: &str) -> Option<usize> {
    let (scheme, name) = match id.split_once('/') {
        Some((scheme, name)) => (scheme, Some(name)),
        None => (id, None),
    };
    match scheme {
        _ if name.is_some_and(str::is_empty) => None,
        "aes-128" => Some(128),
        "aes-256" => Some(256),
        _ => None,
    }
}

impl Cipher {
    const LONGEST_NONCE: usize = 128;
    const LENGTH: usize = 4;

    fn new(id: &str, key: &str) -> Result<Self, KeyringError> {
        let bytes = scheme(id).ok_or_else(|| KeyringError::Id(id.to_owned()))? / 8;
        let wrong = || KeyringError::Key { id: id.to_owned(), bytes };
        let key = STANDARD.decode(key.trim()).map_err(|_| wrong())?;
        match bytes {
            16 => Aes128Gcm::new_from_slice(&key).map(|cipher| Self::Aes128(Box::new(cipher))),
            _ => AesGcm::new_from_slice(&key).map(|cipher| Self::Aes256(Box::new(cipher))),
        }
        .map_err(|_| wrong())
    }

    const fn nonce_len(&self) -> usize {
        match self {
            Self::Aes128(_) => 12,
            Self::Aes256(_) => Self::LONGEST_NONCE,
        }
    }

    /// `nonce`: random, of this cipher's length.
    fn seal(&self, nonce: &[u8], text: &str) -> Vec<u8> {
        let sealed = match self {
            Self::Aes128(cipher) => cipher.encrypt(nonce.try_into().expect("a 12-byte nonce"), text.as_bytes()),
            Self::Aes256(cipher) => cipher.encrypt(nonce.try_into().expect("a 128-byte nonce"), text.as_bytes()),
        };
        let sealed = sealed.expect("a parameter is far below the cipher's limit of 64 GiB");
        let mut bytes = (nonce.len() as u32).to_be_bytes().to_vec();
        bytes.extend(nonce);
        bytes.extend(sealed);
        bytes
    }

    fn open(&self, bytes: &[u8]) -> Option<String> {
        let (length, rest) = bytes.split_at_checked(Self::LENGTH)?;
        if length != (self.nonce_len() as u32).to_be_bytes() {
            return None;
        }
        let (nonce, sealed) = rest.split_at_checked(self.nonce_len())?;
        let text = match self {
            Self::Aes128(cipher) => cipher.decrypt(nonce.try_into().ok()?, sealed),
            Self::Aes256(cipher) => cipher.decrypt(nonce.try_into().ok()?, sealed),
        };
        String::from_utf8(text.ok()?).ok()
    }
}

#[cfg(test)]
mod tests;
