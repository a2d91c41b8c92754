//! The handshake, in which both sides prove that they have the cluster token and identify themselves.
//!
//! It uses Noise `NNpsk0`: neither message can be read or forged without the token, and each connection gets fresh
//! keys. `protocol::peer::greeting` defines the framing.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    codec,
    peer::greeting::{Cipher, GREETING, Introduction, Reception, VERSION, Verdict},
};
use sha2::{Digest, Sha256};
use snow::{Builder, HandshakeState, StatelessTransportState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::cipher::Resolver;
use crate::keyring::Keyring;

/// How long a handshake may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// Domain separation from other keys derived from the token.
const LABEL: &[u8] = b"whisp: calls between nodes\0";
/// Longest message of a handshake: names in an introduction are short.
const MAX_MESSAGE: usize = 4096;
/// Minimum interval between warnings about one refused address.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of refused addresses tracked. Further addresses cause no warning.
const MAX_TRACKED_ADDRESSES: usize = 1024;

/// The pre-shared key, derived from the cluster token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key([u8; 32]);

impl Key {
    pub fn of(token: &str) -> Self {
        Self(Sha256::new().chain_update(LABEL).chain_update(token).finalize().into())
    }
}

/// The result of a handshake: the cipher state, the peer's identity and the key that it has proved.
pub(super) type Greeted = (StatelessTransportState, Introduction, Key);

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("peer has a different cluster token")]
    OtherToken,
    #[error("peer uses a different protocol version; this node uses version {VERSION}")]
    OtherVersion,
    #[error("{0}")]
    Refused(String),
    #[error("invalid handshake: remote end does not speak the Whisp peer protocol")]
    InvalidHandshake,
    /// A different node now listens at the expected node's address.
    #[error("address now belongs to a different node, {0}")]
    WrongNode(String),
}

impl Failure {
    /// Whether a retry would fail in the same way.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::OtherToken | Self::OtherVersion | Self::Refused(_))
    }
}

impl From<snow::Error> for Failure {
    fn from(error: snow::Error) -> Self {
        Self::Io(io::Error::other(error))
    }
}

fn noise(key: &Key, cipher: Cipher) -> Result<Builder<'_>, snow::Error> {
    let pattern = match cipher {
        Cipher::ChaChaPoly => "Noise_NNpsk0_25519_ChaChaPoly_SHA256",
        Cipher::AesGcm => "Noise_NNpsk0_25519_AESGCM_SHA256",
    };
    Builder::with_resolver(pattern.parse()?, Box::new(Resolver)).psk(0, &key.0)?.prologue(&GREETING)
}

/// Runs the initiator's side of the handshake. The caller applies the timeout.
///
/// # Errors
/// [`Failure`].
pub(super) async fn greet<S>(stream: &mut S, key: &Key, cipher: Cipher, me: &Introduction) -> Result<Greeted, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut noise = noise(key, cipher)?.build_initiator()?;
    let introduction = seal(&mut noise, &codec::encode(me))?;
    send(stream, &GREETING, &[&[cipher as u8][..], &introduction].concat()).await?;
    let verdict = Verdict::from_byte(stream.read_u8().await?);
    let answer = receive(stream).await?;
    match verdict.ok_or(Failure::InvalidHandshake)? {
        Verdict::Heard => {}
        Verdict::OtherToken => return Err(Failure::OtherToken),
        Verdict::OtherVersion => return Err(Failure::OtherVersion),
    }
    match open(&mut noise, &answer).ok_or(Failure::InvalidHandshake)? {
        Reception::Welcome(peer) => Ok((noise.into_stateless_transport_mode()?, peer, *key)),
        Reception::Refused(why) => Err(Failure::Refused(why)),
    }
}

/// Runs the responder's side of the handshake. `authorize` accepts or refuses an authenticated peer. The caller
/// applies the timeout.
///
/// # Errors
/// [`Failure`]. Refusals are also reported to the peer.
pub(super) async fn answer<S>(
    stream: &mut S,
    keyring: &Keyring,
    authorize: impl FnOnce(&Introduction) -> Reception,
) -> Result<Greeted, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).await?;
    let [name @ .., version] = greeting;
    if !GREETING.starts_with(&name) {
        return Err(Failure::InvalidHandshake);
    }
    // Always read the message: closing with unread data resets the connection, which could discard the reply.
    let message = receive(stream).await?;
    let cipher = message.split_first().and_then(|(first, sealed)| Some((Cipher::from_byte(*first)?, sealed)));
    let Some((cipher, sealed)) = cipher.filter(|_| version == VERSION) else {
        send(stream, &[Verdict::OtherVersion as u8], &[]).await?;
        return Err(Failure::OtherVersion);
    };
    // The message does not name its key.
    let mut opened = None;
    for key in keyring.accepted() {
        let mut noise = noise(&key, cipher)?.build_responder()?;
        if let Some(peer) = open::<Introduction>(&mut noise, sealed) {
            opened = Some((noise, peer, key));
            break;
        }
    }
    let Some((mut noise, peer, key)) = opened else {
        send(stream, &[Verdict::OtherToken as u8], &[]).await?;
        return Err(Failure::OtherToken);
    };
    let reception = authorize(&peer);
    send(stream, &[Verdict::Heard as u8], &seal(&mut noise, &codec::encode(&reception))?).await?;
    match reception {
        Reception::Welcome(_) => Ok((noise.into_stateless_transport_mode()?, peer, key)),
        Reception::Refused(why) => Err(Failure::Refused(why)),
    }
}

fn seal(noise: &mut HandshakeState, payload: &[u8]) -> Result<Vec<u8>, Failure> {
    // Leave one byte for the cipher id.
    let mut message = vec![0; MAX_MESSAGE - 1];
    let length = noise.write_message(payload, &mut message)?;
    message.truncate(length);
    Ok(message)
}

/// Returns `None` if decryption or decoding fails.
fn open<T: serde::de::DeserializeOwned>(noise: &mut HandshakeState, message: &[u8]) -> Option<T> {
    let mut payload = vec![0; MAX_MESSAGE];
    let length = noise.read_message(message, &mut payload).ok()?;
    codec::decode(&payload[..length]).ok()
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, head: &[u8], message: &[u8]) -> io::Result<()> {
    // `seal` makes none that is longer than `MAX_MESSAGE`.
    let length = (message.len() as u16).to_le_bytes();
    stream.write_all(&[head, &length, message].concat()).await
}

async fn receive<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Vec<u8>, Failure> {
    let length = stream.read_u16_le().await?;
    if usize::from(length) > MAX_MESSAGE {
        return Err(Failure::InvalidHandshake);
    }
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Rate-limits refusal warnings per address, because a refused node retries forever.
#[derive(Default)]
pub(super) struct WarningLimiter(Mutex<HashMap<IpAddr, Instant>>);

impl WarningLimiter {
    /// Whether a refusal of `from` should be logged now.
    pub fn allow(&self, from: IpAddr, now: Instant) -> bool {
        let mut last = self.0.lock();
        if last.get(&from).is_some_and(|last| now < *last + WARN_INTERVAL) {
            return false;
        }
        if last.len() >= MAX_TRACKED_ADDRESSES {
            last.retain(|_, last| now < *last + WARN_INTERVAL);
        }
        let has_capacity = last.len() < MAX_TRACKED_ADDRESSES;
        if has_capacity {
            last.insert(from, now);
        }
        has_capacity
    }
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;
    use tokio::io::duplex;

    use super::*;

    fn member(node: u64) -> Introduction {
        Introduction { cluster: Some("c".to_owned()), node: Some(NodeId(node)), name: format!("n{node}") }
    }

    async fn meet(tokens: [&str; 2], cipher: Cipher, reception: Reception) -> [Result<Greeted, Failure>; 2] {
        let (mut here, mut there) = duplex(64);
        let (key, keyring) = (Key::of(tokens[0]), Keyring::new(tokens[1], None));
        let me = member(1);
        let (greeted, answered) =
            tokio::join!(greet(&mut here, &key, cipher, &me), answer(&mut there, &keyring, |_| reception),);
        [greeted, answered]
    }

    #[tokio::test]
    async fn two_nodes_with_one_token_know_each_other_and_share_a_seal() {
        for cipher in Cipher::ALL {
            let [greeted, answered] = meet(["t", "t"], cipher, Reception::Welcome(member(2))).await;
            let ((ours, second, _), (theirs, first, _)) = (greeted.expect("welcome"), answered.expect("a greeting"));
            assert_eq!((first, second), (member(1), member(2)));
            for (from, to) in [(&ours, &theirs), (&theirs, &ours)] {
                let (mut sealed, mut opened) = ([0; 18], [0; 2]);
                from.write_message_with_additional_data(3, b"head", b"hi", &mut sealed).expect("sealed");
                to.read_message_with_additional_data(3, b"head", &sealed, &mut opened).expect("opened");
                assert_eq!(&opened, b"hi");
                assert!(to.read_message_with_additional_data(3, b"Head", &sealed, &mut opened).is_err());
                assert!(to.read_message_with_additional_data(4, b"head", &sealed, &mut opened).is_err());
            }
        }
    }

    #[tokio::test]
    async fn both_hear_why_they_do_not_talk() {
        let [greeted, answered] = meet(["t", "u"], Cipher::AesGcm, Reception::Welcome(member(2))).await;
        assert!(matches!((greeted, answered), (Err(Failure::OtherToken), Err(Failure::OtherToken))));
        let [greeted, answered] = meet(["t", "t"], Cipher::AesGcm, Reception::Refused("no".to_owned())).await;
        for failure in [greeted, answered] {
            assert!(failure.is_err_and(|error| error.to_string() == "no"));
        }
    }

    #[tokio::test]
    async fn another_version_is_told_so() {
        let (mut here, mut there) = duplex(64);
        let responder = tokio::spawn(async move {
            answer(&mut there, &Keyring::new("t", None), |_| Reception::Refused(String::new())).await.err()
        });
        here.write_all(b"whisp\x02\x03\x00new").await.expect("sent");
        let mut answer = Vec::new();
        here.read_to_end(&mut answer).await.expect("answered");
        assert_eq!(answer, [Verdict::OtherVersion as u8, 0, 0]);
        assert!(matches!(responder.await.expect("no panic"), Some(Failure::OtherVersion)));
    }

    #[test]
    fn an_address_is_complained_about_once_a_minute() {
        let warning_limiter = WarningLimiter::default();
        let [one, other] = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        let now = Instant::now();
        assert!(warning_limiter.allow(one, now));
        assert!(!warning_limiter.allow(one, now + WARN_INTERVAL / 2));
        assert!(warning_limiter.allow(other, now));
        assert!(warning_limiter.allow(one, now + WARN_INTERVAL));
        for address in 0..2 * MAX_TRACKED_ADDRESSES as u32 {
            warning_limiter.allow(IpAddr::from(address.to_be_bytes()), now);
        }
        assert!(warning_limiter.0.lock().len() <= MAX_TRACKED_ADDRESSES);
    }

    #[test]
    fn the_derivation_of_the_key_is_frozen() {
        assert_eq!(Key::of("token").0[..8], [51, 254, 14, 43, 53, 15, 167, 199]);
    }
}
