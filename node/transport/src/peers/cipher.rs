//! Ciphers for peer connections: AES-256-GCM with hardware support, otherwise ChaCha20-Poly1305.
//!
//! A round trip needs four cipher operations, each taking 0.3 us with AES and 3 us with ChaCha20. AES uses
//! `aes_gcm` directly, as parameter encryption does, because `snow` repeats the key schedule for each message.

use aes_gcm::{AeadInPlace, Aes256Gcm, Key, KeyInit, Nonce, Tag};
use protocol::peer::greeting;
use snow::{
    Error,
    params::{CipherChoice, DHChoice, HashChoice},
    resolvers::{CryptoResolver, DefaultResolver},
    types::{Cipher, Dh, Hash, Random},
};

const TAG: usize = 16;

/// The cipher for this node's outbound connections.
pub(super) fn preferred() -> greeting::Cipher {
    #[cfg(target_arch = "x86_64")]
    let is_in_processor = is_x86_feature_detected!("aes") && is_x86_feature_detected!("pclmulqdq");
    #[cfg(not(target_arch = "x86_64"))]
    let is_in_processor = false;
    // The AES code is compiled as part of this crate and is fifty times slower without optimization.
    let is_optimized = cfg!(not(debug_assertions));
    if is_in_processor && is_optimized { greeting::Cipher::AesGcm } else { greeting::Cipher::ChaChaPoly }
}

/// Everything but AES-GCM is `snow`'s.
pub(super) struct Resolver;

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        DefaultResolver.resolve_rng()
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        match choice {
            // Noise sets the key before it seals anything.
            CipherChoice::AESGCM => Some(Box::new(Aes(Aes256Gcm::new(&Key::<Aes256Gcm>::default())))),
            other => DefaultResolver.resolve_cipher(other),
        }
    }
}

struct Aes(Aes256Gcm);

/// As section 12.4 of the Noise specification has it: four zero bytes, and the number in big-endian.
fn nonce(number: u64) -> [u8; 12] {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&number.to_be_bytes());
    nonce
}

impl Cipher for Aes {
    fn name(&self) -> &'static str {
        "AESGCM"
    }

    fn set(&mut self, key: &[u8; 32]) {
        self.0 = Aes256Gcm::new(key.into());
    }

    fn encrypt(&self, number: u64, authtext: &[u8], plaintext: &[u8], out: &mut [u8]) -> usize {
        let (sealed, rest) = out.split_at_mut(plaintext.len());
        sealed.copy_from_slice(plaintext);
        let tag = self.0.encrypt_in_place_detached(Nonce::from_slice(&nonce(number)), authtext, sealed);
        rest[..TAG].copy_from_slice(&tag.expect("a Noise message is far below the cipher's 64 GiB"));
        plaintext.len() + TAG
    }

    fn decrypt(&self, number: u64, authtext: &[u8], ciphertext: &[u8], out: &mut [u8]) -> Result<usize, Error> {
        let (sealed, tag) = ciphertext.split_last_chunk::<TAG>().ok_or(Error::Decrypt)?;
        let opened = out.get_mut(..sealed.len()).ok_or(Error::Decrypt)?;
        opened.copy_from_slice(sealed);
        let nonce = nonce(number);
        let checked =
            self.0.decrypt_in_place_detached(Nonce::from_slice(&nonce), authtext, opened, Tag::from_slice(tag));
        checked.map(|()| sealed.len()).map_err(|_| Error::Decrypt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_what_others_call_aes_256_gcm() {
        let mut cipher = Resolver.resolve_cipher(&CipherChoice::AESGCM).expect("a cipher");
        cipher.set(&[7; 32]);
        let mut sealed = [0; 2 + TAG];
        assert_eq!(cipher.encrypt(0x0102, b"head", b"hi", &mut sealed), sealed.len());
        // By OpenSSL.
        let expected = 0x5a08_691c_a93c_cff6_ae4a_cfe1_2de4_9e8c_u128.to_be_bytes();
        assert_eq!(sealed[..], [&expected[..], &[0x2e, 0x8b]].concat());
        let mut opened = [0; 2];
        assert_eq!(cipher.decrypt(0x0102, b"head", &sealed, &mut opened), Ok(2));
        assert_eq!(&opened, b"hi");
        for (number, head, length) in
            [(1, &b"head"[..], 18), (0x0102, b"Head", 18), (0x0102, b"head", 17), (0x0102, b"head", 3)]
        {
            assert!(cipher.decrypt(number, head, &sealed[..length], &mut opened).is_err());
        }
    }
}
