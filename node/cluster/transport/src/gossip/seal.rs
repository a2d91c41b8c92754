//! Authenticated encryption of datagrams with a key derived from the cluster token.
//!
//! | bytes | |
//! | --- | --- |
//! | 1 | form of the message: [`PLAIN`] or [`DEFLATED`] |
//! | 1 | id of the key |
//! | 24 | nonce, random |
//! | … | the message, encrypted with XChaCha20-Poly1305 |
//! | 16 | its tag, over the first two bytes, too |
//!
//! There is no replay protection. Chitchat ignores old versions and heartbeats. A node that started after the
//! recording may consider a replayed node live during the replay; calls to it fail and are sent elsewhere.

use std::io::Read;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use flate2::{
    Compression,
    read::{DeflateDecoder, DeflateEncoder},
};
use rand::RngCore;
use sha2::{Digest, Sha256};

const PLAIN: u8 = 1;
const DEFLATED: u8 = 2;

const NONCE: usize = 24;
const TAG: usize = 16;

/// Longer messages are compressed, because losing any IP fragment loses the datagram. Digests shrink to a third.
const ONE_PACKET: usize = 1200;

/// Maximum size of a decompressed message.
const MAX_MESSAGE: u64 = 1 << 17;

/// The cluster's key.
pub struct Seal {
    /// Tells keys apart while the token is being changed.
    id: u8,
    cipher: XChaCha20Poly1305,
}

impl Seal {
    pub fn new(token: &str) -> Self {
        let derive = |label: &str| Sha256::new().chain_update(label).chain_update(token).finalize();
        let key: [u8; 32] = derive("whisp gossip key: ").into();
        Self { id: derive("whisp gossip key id: ")[0], cipher: XChaCha20Poly1305::new(&key.into()) }
    }

    pub fn seal(&self, message: &[u8]) -> Vec<u8> {
        let deflated = if message.len() > ONE_PACKET { deflate(message) } else { None };
        let (form, message) = deflated.as_deref().map_or((PLAIN, message), |deflated| (DEFLATED, deflated));
        let mut nonce = [0; NONCE];
        rand::rng().fill_bytes(&mut nonce);

        let head = [form, self.id];
        let mut datagram = Vec::with_capacity(head.len() + NONCE + message.len() + TAG);
        datagram.extend(head);
        datagram.extend(nonce);
        datagram.extend(message);
        let tag = self
            .cipher
            .encrypt_inout_detached(&nonce.into(), &head, (&mut datagram[head.len() + NONCE..]).into())
            .expect("a datagram is below the cipher's 256 GiB limit");
        datagram.extend(tag);
        datagram
    }

    /// Decrypts `datagram` in place. Returns `false`, leaving unspecified contents, if it uses a different key or
    /// was modified.
    pub fn open(&self, datagram: &mut Vec<u8>) -> bool {
        let Some((head, rest)) = datagram.split_first_chunk_mut::<2>() else { return false };
        let Some((nonce, rest)) = rest.split_first_chunk_mut::<NONCE>() else { return false };
        let Some((message, tag)) = rest.split_last_chunk_mut::<TAG>() else { return false };
        let [form, id] = *head;
        let (nonce, tag) = ((*nonce).into(), (*tag).into());
        if id != self.id || self.cipher.decrypt_inout_detached(&nonce, head, message.into(), &tag).is_err() {
            return false;
        }
        datagram.truncate(datagram.len() - TAG);
        datagram.drain(..2 + NONCE);
        match form {
            PLAIN => true,
            DEFLATED => inflate(datagram),
            _ => false,
        }
    }
}

/// `None`: it would not be shorter.
fn deflate(message: &[u8]) -> Option<Vec<u8>> {
    let mut deflated = Vec::with_capacity(message.len() / 2);
    DeflateEncoder::new(message, Compression::fast()).read_to_end(&mut deflated).ok()?;
    (deflated.len() < message.len()).then_some(deflated)
}

fn inflate(message: &mut Vec<u8>) -> bool {
    let deflated = std::mem::take(message);
    DeflateDecoder::new(&deflated[..]).take(MAX_MESSAGE).read_to_end(message).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(seal: &Seal, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut datagram = datagram.to_vec();
        seal.open(&mut datagram).then_some(datagram)
    }

    #[test]
    fn what_is_sealed_opens_with_the_same_token_only() {
        let seal = Seal::new("secret");
        // The same id by chance: the key differs still.
        let namesake = Seal { id: seal.id, ..Seal::new("another") };
        for message in [&b""[..], b"news", &[7; 60_000]] {
            let datagram = seal.seal(message);
            assert_eq!(opened(&seal, &datagram).as_deref(), Some(message));
            assert_eq!(opened(&Seal::new("another"), &datagram), None);
            assert_eq!(opened(&namesake, &datagram), None);
        }
        assert_ne!(seal.seal(b"news"), seal.seal(b"news"));
    }

    #[test]
    fn a_changed_or_cut_datagram_does_not_open() {
        let seal = Seal::new("secret");
        let datagram = seal.seal(b"news");
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!(opened(&seal, &changed), None, "byte {at}");
            assert_eq!(opened(&seal, &datagram[..at]), None, "{at} bytes");
        }
    }

    #[test]
    fn a_long_message_becomes_shorter_and_one_that_cannot_stays() {
        let seal = Seal::new("secret");
        assert!(seal.seal(&[7; 60_000]).len() < 1000);
        let mut noise = vec![0; 60_000];
        rand::rng().fill_bytes(&mut noise);
        let datagram = seal.seal(&noise);
        assert_eq!(datagram.len(), noise.len() + 2 + NONCE + TAG);
        assert_eq!(opened(&seal, &datagram), Some(noise));
    }

    #[test]
    fn the_derivation_of_the_key_is_frozen() {
        let sealed = [56, 71, 249, 139, 71, 85, 78, 233, 160, 93, 47, 36, 92, 29, 244, 223, 223, 177];
        let datagram = [&[PLAIN, 152][..], &[0; NONCE], &sealed].concat();
        assert_eq!(opened(&Seal::new("token"), &datagram), Some(b"hi".to_vec()));
    }
}
