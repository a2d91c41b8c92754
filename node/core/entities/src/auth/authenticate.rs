//! Resolves the `Authorization` header to an identity.

use std::{net::IpAddr, sync::Arc};

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use protocol::{
    EntityName,
    error::ErrorCode,
    identity::Identity,
    messages::{self, default_text},
};
use subtle::ConstantTimeEq;
use whisp_admin_api::KEY_LENGTH;

use super::{
    Access, Caller, DataKey, Directory, Role,
    directory::{Credential, Kind},
    failures::FailedLogins,
};

/// Longer headers are not decoded; a credential has 101 characters.
const MAX_HEADER: usize = 1024;

/// Base64 with or without padding: clients do both.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Verifies credentials.
///
/// One look-up in memory and one HMAC (well below a microsecond): verified headers need no cache of their own, which
/// would hold secrets and have to be invalidated.
pub struct Authenticator {
    directory: Arc<Directory>,
    key: DataKey,
    failures: FailedLogins,
    /// Compared with what an unknown uuid sends, so that it takes as long as a known one.
    decoy: [u8; 32],
}

/// Why authentication failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthError {
    /// No header, or not of the scheme `Basic`.
    NoCredentials,
    /// Wrong, malformed, unknown or blocked: the caller is not told which.
    Invalid,
    /// Like `Invalid`, after too many failures from this address.
    TooManyFailures,
    /// The users cannot be read.
    Unavailable,
}

impl AuthError {
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NoCredentials | Self::Invalid => ErrorCode::Unauthenticated,
            Self::TooManyFailures => ErrorCode::TooManyRequests,
            Self::Unavailable => ErrorCode::Unavailable,
        }
    }

    /// The text for the caller.
    pub fn message(self) -> &'static str {
        match self {
            Self::NoCredentials => messages::NO_CREDENTIALS,
            Self::Invalid => messages::INVALID_CREDENTIALS,
            Self::TooManyFailures | Self::Unavailable => default_text(self.code()),
        }
    }
}

impl std::fmt::Display for AuthError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for AuthError {}

/// Why a key is not admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// Only for a caller that has the key's secret.
    #[error("The key '{0}' has expired. An owner can create another with `whisp key create`.")]
    Expired(String),
    #[error("The sign-in has expired or was signed out. Sign in again, as with `whisp login`.")]
    SignInExpired,
}

impl Authenticator {
    /// `failed_logins_per_minute` applies per source address; 0 disables the limit.
    pub fn new(directory: Arc<Directory>, key: DataKey, failed_logins_per_minute: u32) -> Self {
        let decoy = key.mac("");
        Self { directory, key, failures: FailedLogins::new(failed_logins_per_minute), decoy }
    }

    /// Verifies the value of an `Authorization` header that came from `source` at the wall-clock time `now_ms`.
    /// An identity carries no role, so only an owner's key is accepted.
    ///
    /// # Errors
    /// [`AuthError`].
    pub fn authenticate(&self, header: Option<&[u8]>, source: IpAddr, now_ms: u64) -> Result<Arc<Identity>, AuthError> {
        match self.admit(header, || source, now_ms) {
            Ok(caller) if caller.access.role == Role::Owner => Ok(caller.identity),
            Err(Refusal::Auth(error)) => Err(error),
            Ok(_) | Err(Refusal::Expired(_) | Refusal::SignInExpired) => Err(AuthError::Invalid),
        }
    }

    /// Like [`Self::authenticate`], but for every role. Calls `source` only after a failure.
    ///
    /// A correct key is accepted whatever has failed before: any lockout would let one client deny service to others at
    /// its address. The length of keys is what prevents guessing.
    pub fn admit(
        &self,
        header: Option<&[u8]>,
        source: impl FnOnce() -> IpAddr,
        now_ms: u64,
    ) -> Result<Caller, Refusal> {
        let encoded = header.and_then(basic).ok_or(AuthError::NoCredentials)?;
        match decode(encoded).map_or(Err(AuthError::Invalid.into()), |(uuid, key)| self.verify(&uuid, &key, now_ms)) {
            Err(Refusal::Auth(AuthError::Invalid)) => Err(self.refuse(source(), now_ms).into()),
            outcome => outcome,
        }
    }

    /// The holder of `uuid:key`. A failure does not count as a failed login.
    pub fn verify(&self, uuid: &str, key: &str, now_ms: u64) -> Result<Caller, Refusal> {
        let credential = self.directory.credential(uuid).map_err(|_| AuthError::Unavailable)?;
        let expected = credential.as_ref().map_or(&self.decoy, |credential| &credential.mac);
        let is_own = bool::from(self.key.mac(key).ct_eq(expected));
        let matches = is_own || bool::from(self.secret_for_actions(expected).as_bytes().ct_eq(key.as_bytes()));
        let credential =
            credential.filter(|_| matches && key.chars().count() == KEY_LENGTH).ok_or(AuthError::Invalid)?;
        let role = if is_own { credential.role() } else { credential.role().min(Role::Deployer) };
        let is_withheld = credential.is_withheld();
        let account = match credential.kind {
            Kind::User { .. } => None,
            Kind::Named { key, .. } if key.stored.has_expired(now_ms) => {
                return Err(match key.stored.person {
                    Some(_) => Refusal::SignInExpired,
                    None => Refusal::Expired(key.name().to_owned()),
                });
            }
            Kind::Named { key, account } => {
                key.note_use(now_ms);
                Some(account)
            }
        };
        Ok(Caller { identity: credential.identity, access: Access { role, is_withheld, account } })
    }

    /// [`Self::verify`] for a key in an argument, which has the form `uuid:key`.
    pub fn holder_of(&self, credentials: &str, now_ms: u64) -> Option<Caller> {
        let (uuid, key) = credentials.split_once(':')?;
        self.verify(uuid, key, now_ms).ok()
    }

    /// A second secret for the uuid of the key with `mac`, with at most the role of a deployer. It changes with the key.
    fn secret_for_actions(&self, mac: &[u8; 32]) -> String {
        hex::encode(self.key.mac(&format!("whisp key for actions {}", hex::encode(mac))))
    }

    /// The caller of a web action, if the header holds a valid key. Credentials that cannot be a key may be meant for
    /// the action itself, so they do not count as failed logins.
    pub fn recognize(&self, header: &[u8], source: impl FnOnce() -> IpAddr, now_ms: u64) -> Option<Caller> {
        let (_, key) = decode(basic(header)?)?;
        if key.chars().count() != KEY_LENGTH {
            return None;
        }
        self.admit(Some(header), source, now_ms).ok()
    }

    /// The identity that the web actions of `namespace` run as: of the subjects that have the namespace and are not
    /// blocked, the first by name.
    ///
    /// # Errors
    /// [`AuthError::Unavailable`]
    pub fn owner(&self, namespace: &EntityName) -> Result<Option<Arc<Identity>>, AuthError> {
        self.directory.owner(namespace).map_err(|_| AuthError::Unavailable)
    }

    pub(super) fn shared_directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory)
    }

    pub fn data_key(&self) -> &DataKey {
        &self.key
    }

    /// `uuid:key` of `uuid`, for actions that are given their caller's key. `None`: deleted or blocked since. For a
    /// named key, and in a namespace that has or had a key below owner, it has at most the role of a deployer.
    pub fn credentials_of(&self, uuid: &str) -> Option<String> {
        let credential = self.directory.credential(uuid).ok().flatten()?;
        if credential.is_withheld() {
            return Some(format!("{uuid}:{}", self.secret_for_actions(&credential.mac)));
        }
        self.unsealed(uuid, &credential)
    }

    /// `uuid:key` of a user's own key.
    pub fn own_credentials_of(&self, uuid: &str) -> Option<String> {
        self.unsealed(uuid, &self.directory.credential(uuid).ok().flatten()?)
    }

    fn unsealed(&self, uuid: &str, credential: &Credential) -> Option<String> {
        let Kind::User { sealed, .. } = &credential.kind else { return None };
        let key = self.key.unseal(uuid, sealed);
        if key.is_none() {
            tracing::error!(uuid, "failed to decrypt a stored key: it was encrypted with a different data key");
        }
        key.map(|key| format!("{uuid}:{key}"))
    }

    /// Whether `subject` is blocked by now.
    pub fn is_blocked(&self, subject: &str) -> bool {
        self.directory.is_blocked(subject)
    }

    pub(super) fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(super) fn refuse(&self, source: IpAddr, now_ms: u64) -> AuthError {
        if self.failures.failed(source, now_ms) { AuthError::TooManyFailures } else { AuthError::Invalid }
    }
}

/// What follows the scheme `Basic`.
pub(super) fn basic(header: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = header.split_at_checked(6)?;
    scheme.eq_ignore_ascii_case(b"basic ").then_some(rest.trim_ascii())
}

pub(super) fn decode(encoded: &[u8]) -> Option<(String, String)> {
    if encoded.len() > MAX_HEADER {
        return None;
    }
    let text = String::from_utf8(BASE64.decode(encoded).ok()?).ok()?;
    let (uuid, key) = text.split_once(':')?;
    Some((uuid.to_owned(), key.to_owned()))
}
