//! The first message of each side: both prove that they have the cluster's token, and say who they are.
//!
//! The proof is Noise's (`NNpsk0`): without the token neither message can be read nor made, and what follows is sealed with keys
//! that are new for each connection. `protocol::peer::greeting` has the bytes around it.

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

/// How long a handshake may take.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// Keeps this key apart from others that are made of the same token.
const LABEL: &[u8] = b"whisp: calls between nodes\0";
/// Longest message of a handshake: names in an introduction are short.
const MAX_MESSAGE: usize = 4096;
/// How often it is logged that an address was refused.
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);
/// Addresses that are remembered for that; there is no word of others.
const MAX_COMPLAINTS: usize = 1024;

/// Made of the cluster's token.
pub(super) struct Key([u8; 32]);

impl Key {
    pub fn of(token: &str) -> Self {
        Self(Sha256::new().chain_update(LABEL).chain_update(token).finalize().into())
    }
}

/// What a handshake leads to: the seal of all that follows, and who the other one is.
pub(super) type Greeted = (StatelessTransportState, Introduction);

/// Why two nodes do not talk.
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
    Stranger,
    /// The address leads to another node than the one that had it.
    #[error("address now belongs to a different node, {0}")]
    Inherited(String),
}

impl Failure {
    /// Will it be the same next time?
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

/// Greets the node behind `stream`. The caller bounds the time.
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
    match verdict.ok_or(Failure::Stranger)? {
        Verdict::Heard => {}
        Verdict::OtherToken => return Err(Failure::OtherToken),
        Verdict::OtherVersion => return Err(Failure::OtherVersion),
    }
    match open(&mut noise, &answer).ok_or(Failure::Stranger)? {
        Reception::Welcome(peer) => Ok((noise.into_stateless_transport_mode()?, peer)),
        Reception::Refused(why) => Err(Failure::Refused(why)),
    }
}

/// Answers a greeting; `receive_them` decides on who has the token. The caller bounds the time.
///
/// # Errors
/// [`Failure`], of which the other side has been told.
pub(super) async fn answer<S>(
    stream: &mut S,
    key: &Key,
    receive_them: impl FnOnce(&Introduction) -> Reception,
) -> Result<Greeted, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).await?;
    let [name @ .., version] = greeting;
    if !GREETING.starts_with(&name) {
        return Err(Failure::Stranger);
    }
    // Read in any case: an answer to somebody of whom something is unread may be lost with the connection.
    let message = receive(stream).await?;
    let cipher = message.split_first().and_then(|(first, sealed)| Some((Cipher::from_byte(*first)?, sealed)));
    let Some((cipher, sealed)) = cipher.filter(|_| version == VERSION) else {
        send(stream, &[Verdict::OtherVersion as u8], &[]).await?;
        return Err(Failure::OtherVersion);
    };
    let mut noise = noise(key, cipher)?.build_responder()?;
    let Some(peer) = open::<Introduction>(&mut noise, sealed) else {
        send(stream, &[Verdict::OtherToken as u8], &[]).await?;
        return Err(Failure::OtherToken);
    };
    let reception = receive_them(&peer);
    send(stream, &[Verdict::Heard as u8], &seal(&mut noise, &codec::encode(&reception))?).await?;
    match reception {
        Reception::Welcome(_) => Ok((noise.into_stateless_transport_mode()?, peer)),
        Reception::Refused(why) => Err(Failure::Refused(why)),
    }
}

fn seal(noise: &mut HandshakeState, payload: &[u8]) -> Result<Vec<u8>, Failure> {
    // A cipher may go with it.
    let mut message = vec![0; MAX_MESSAGE - 1];
    let length = noise.write_message(payload, &mut message)?;
    message.truncate(length);
    Ok(message)
}

/// `None`: it was not sealed by one with the same key, or is not what it should be.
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
        return Err(Failure::Stranger);
    }
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Whom the log has been told of: a node that is refused tries again for ever.
#[derive(Default)]
pub(super) struct Complaints(Mutex<HashMap<IpAddr, Instant>>);

impl Complaints {
    /// Is it time to log something of `from`?
    pub fn are_due(&self, from: IpAddr, now: Instant) -> bool {
        let mut last = self.0.lock();
        if last.get(&from).is_some_and(|last| now < *last + COMPLAIN_EVERY) {
            return false;
        }
        if last.len() >= MAX_COMPLAINTS {
            last.retain(|_, last| now < *last + COMPLAIN_EVERY);
        }
        let has_room = last.len() < MAX_COMPLAINTS;
        if has_room {
            last.insert(from, now);
        }
        has_room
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
        let keys = tokens.map(Key::of);
        let me = member(1);
        let (greeted, answered) =
            tokio::join!(greet(&mut here, &keys[0], cipher, &me), answer(&mut there, &keys[1], |_| reception),);
        [greeted, answered]
    }

    #[tokio::test]
    async fn two_nodes_with_one_token_know_each_other_and_share_a_seal() {
        for cipher in Cipher::ALL {
            let [greeted, answered] = meet(["t", "t"], cipher, Reception::Welcome(member(2))).await;
            let ((ours, second), (theirs, first)) = (greeted.expect("welcome"), answered.expect("a greeting"));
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
        let answering = tokio::spawn(async move {
            let key = Key::of("t");
            answer(&mut there, &key, |_| Reception::Refused(String::new())).await.err()
        });
        here.write_all(b"whisp\x02\x03\x00new").await.expect("sent");
        let mut answer = Vec::new();
        here.read_to_end(&mut answer).await.expect("answered");
        assert_eq!(answer, [Verdict::OtherVersion as u8, 0, 0]);
        assert!(matches!(answering.await.expect("no panic"), Some(Failure::OtherVersion)));
    }

    #[test]
    fn an_address_is_complained_about_once_a_minute() {
        let complaints = Complaints::default();
        let [one, other] = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        let now = Instant::now();
        assert!(complaints.are_due(one, now));
        assert!(!complaints.are_due(one, now + COMPLAIN_EVERY / 2));
        assert!(complaints.are_due(other, now));
        assert!(complaints.are_due(one, now + COMPLAIN_EVERY));
        for address in 0..2 * MAX_COMPLAINTS as u32 {
            complaints.are_due(IpAddr::from(address.to_be_bytes()), now);
        }
        assert!(complaints.0.lock().len() <= MAX_COMPLAINTS);
    }
}
