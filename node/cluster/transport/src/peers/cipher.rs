//! Ciphers for peer connections: AES-256-GCM with hardware support, otherwise ChaCha20-Poly1305.
//!
//! Both are `ring`'s, whose assembly keeps up with bulk transfers. `snow`'s own AES also repeats the key schedule for
//! each message.

use protocol::peer::greeting;
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, Tag, UnboundKey};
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
    if is_in_processor { greeting::Cipher::AesGcm } else { greeting::Cipher::ChaChaPoly }
}

/// Everything but the ciphers is `snow`'s.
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
        let kind = match choice {
            CipherChoice::AESGCM => greeting::Cipher::AesGcm,
            CipherChoice::ChaChaPoly => greeting::Cipher::ChaChaPoly,
        };
        // Noise sets the key before it seals anything.
        Some(Box::new(RingCipher::new(kind, &[0; 32])))
    }
}

struct RingCipher {
    kind: greeting::Cipher,
    key: LessSafeKey,
}

impl RingCipher {
    fn new(kind: greeting::Cipher, key: &[u8; 32]) -> Self {
        let algorithm = match kind {
            greeting::Cipher::AesGcm => &AES_256_GCM,
            greeting::Cipher::ChaChaPoly => &CHACHA20_POLY1305,
        };
        let key = UnboundKey::new(algorithm, key).expect("both ciphers have keys of 32 bytes");
        Self { kind, key: LessSafeKey::new(key) }
    }

    /// Four zero bytes and the number, in the byte order of sections 12.3 and 12.4 of the Noise specification.
    fn nonce(&self, number: u64) -> Nonce {
        let number = match self.kind {
            greeting::Cipher::AesGcm => number.to_be_bytes(),
            greeting::Cipher::ChaChaPoly => number.to_le_bytes(),
        };
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&number);
        Nonce::assume_unique_for_key(nonce)
    }
}

impl Cipher for RingCipher {
    fn name(&self) -> &'static str {
        match self.kind {
            greeting::Cipher::AesGcm => "AESGCM",
            greeting::Cipher::ChaChaPoly => "ChaChaPoly",
        }
    }

    fn set(&mut self, key: &[u8; 32]) {
        *self = Self::new(self.kind, key);
    }

    fn encrypt(&self, number: u64, authtext: &[u8], plaintext: &[u8], out: &mut [u8]) -> usize {
        let (sealed, rest) = out.split_at_mut(plaintext.len());
        sealed.copy_from_slice(plaintext);
        let tag = self.key.seal_in_place_separate_tag(self.nonce(number), Aad::from(authtext), sealed);
        rest[..TAG].copy_from_slice(tag.expect("a Noise message is far below the cipher's 64 GiB").as_ref());
        plaintext.len() + TAG
    }

    fn decrypt(&self, number: u64, authtext: &[u8], ciphertext: &[u8], out: &mut [u8]) -> Result<usize, Error> {
        let (sealed, tag) = ciphertext.split_last_chunk::<TAG>().ok_or(Error::Decrypt)?;
        let opened = out.get_mut(..sealed.len()).ok_or(Error::Decrypt)?;
        opened.copy_from_slice(sealed);
        let nonce = self.nonce(number);
        let checked = self.key.open_in_place_separate_tag(nonce, Aad::from(authtext), Tag::from(*tag), opened, 0..);
        checked.map(|opened| opened.len()).map_err(|_| Error::Decrypt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chacha20_poly1305_equals_that_of_earlier_releases() {
        let seal = |resolver: &dyn CryptoResolver| {
            let mut cipher = resolver.resolve_cipher(&CipherChoice::ChaChaPoly).expect("a cipher");
            cipher.set(&[7; 32]);
            let mut sealed = [0; 2 + TAG];
            cipher.encrypt(0x0102, b"head", b"hi", &mut sealed);
            (cipher.name(), sealed)
        };
        assert_eq!(seal(&Resolver), seal(&DefaultResolver));
    }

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
