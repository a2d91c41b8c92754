//! Backups in the [age](https://age-encryption.org/v1) format. Nodes have only public keys (*recipients*), and the
//! operator has the private ones (*identities*).

#![allow(deprecated, reason = "X25519 keys are short, and the only ones that every release of the age program reads")]

use std::{
    fs::File,
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    path::Path,
    str::FromStr,
    sync::Arc,
};

use age::{DecryptError, Decryptor, IdentityFile, pq, secrecy::ExposeSecret, stream::StreamWriter, x25519};
use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

const MAGIC: &[u8] = b"age-encryption.org/";

/// A public key.
#[derive(Debug, Clone)]
pub enum Recipient {
    Classic(x25519::Recipient),
    PostQuantum(Box<pq::Recipient>),
}

impl FromStr for Recipient {
    type Err = &'static str;

    /// The error does not repeat `text`, which may be a private key.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
            return Err("is a private key, which must not be on a node; use its public key, which begins with age1");
        }
        let parsed = text.parse().map(Self::Classic).or_else(|_| text.parse().map(Box::new).map(Self::PostQuantum));
        parsed.map_err(|_| "is not an age public key; `whisp cluster backup-key FILE` creates one")
    }
}

impl std::fmt::Display for Recipient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Classic(key) => key.fmt(f),
            Self::PostQuantum(key) => key.fmt(f),
        }
    }
}

/// Parses the keys for which one file is encrypted. The error names an entry by its number.
pub fn parse_recipients<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<Recipient>, String> {
    let parse =
        |(number, text): (usize, &str)| text.trim().parse().map_err(|reason| format!("entry {number} {reason}"));
    let recipients: Vec<Recipient> = (1..).zip(texts).map(parse).collect::<Result<_, _>>()?;
    if !recipients.is_empty() && Encryptor::new(&recipients).is_err() {
        return Err("must be all post-quantum keys or all classic ones".to_owned());
    }
    Ok(recipients)
}

/// A new key pair: the content of its identity file, and its recipient.
pub fn generate() -> (String, Recipient) {
    let identity = x25519::Identity::generate();
    let recipient = identity.to_public();
    (format!("# public key: {recipient}\n{}\n", identity.to_string().expose_secret()), Recipient::Classic(recipient))
}

/// Private keys. Without any, only unencrypted backups can be read.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Identities {
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let named = || format!("cannot read a private key from {}", file.display());
        let parsed = File::open(file).map(BufReader::new).and_then(IdentityFile::from_buffer).with_context(named)?;
        let identities = parsed.into_identities().with_context(named)?;
        ensure!(!identities.is_empty(), "{} holds no private key", file.display());
        Ok(Self(identities))
    }

    /// The plaintext of `input`, which must be encrypted exactly if there are keys.
    pub(crate) fn decrypt<'a>(&self, mut input: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
        let refused = |text: &str| Err(io::Error::other(text.to_owned()));
        match (input.fill_buf()?.starts_with(MAGIC), self.0.is_empty()) {
            (false, true) => return Ok(Box::new(input)),
            (false, false) => return refused("not an encrypted backup; omit --identity for an unencrypted one"),
            (true, true) => return refused("backup is encrypted; pass the file with its private key as --identity"),
            (true, false) => {}
        }
        let identities = self.0.iter().map(|identity| identity.as_ref() as &dyn age::Identity);
        match Decryptor::new_buffered(input).and_then(|decryptor| decryptor.decrypt(identities)) {
            Ok(plaintext) => Ok(Box::new(Plaintext { from: plaintext, bytes: 0 })),
            Err(DecryptError::NoMatchingKeys) => {
                refused("backup is encrypted for another key, or its header is damaged")
            }
            Err(DecryptError::Io(error)) if error.raw_os_error().is_some() => Err(error),
            Err(_) => refused("backup is damaged or truncated in its header"),
        }
    }
}

/// Names age's errors, which cannot tell a truncated chunk from a damaged one.
struct Plaintext<R> {
    from: R,
    bytes: u64,
}

impl<R: Read> Read for Plaintext<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                io::Error::other(format!("backup is damaged or truncated after {} bytes", self.bytes))
            }
            _ => error,
        })?;
        self.bytes += length as u64;
        Ok(length)
    }
}

/// Encrypts into a buffer, which the caller drains.
pub struct Encryptor {
    writer: StreamWriter<Buffer>,
    buffer: Buffer,
}

/// Shared, because age's writer does not lend its output.
#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<BytesMut>>);

impl Encryptor {
    /// Fails without recipients, or if only some are post-quantum.
    pub fn new(recipients: &[Recipient]) -> io::Result<Self> {
        let keys = recipients.iter().map(|recipient| match recipient {
            Recipient::Classic(key) => key as &dyn age::Recipient,
            Recipient::PostQuantum(key) => key.as_ref(),
        });
        let buffer = Buffer::default();
        let writer = age::Encryptor::with_recipients(keys).map_err(io::Error::other)?.wrap_output(buffer.clone())?;
        Ok(Self { writer, buffer })
    }

    pub fn write(&mut self, plaintext: &[u8]) -> io::Result<()> {
        self.writer.write_all(plaintext)
    }

    /// The next `length` bytes of ciphertext, once there are so many.
    pub fn take(&mut self, length: usize) -> Option<Bytes> {
        let mut buffer = self.buffer.0.lock();
        (buffer.len() >= length).then(|| buffer.split_to(length).freeze())
    }

    /// The rest of the ciphertext.
    pub fn finish(self) -> io::Result<Bytes> {
        Ok(self.writer.finish()?.0.lock().split().freeze())
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities(text: &str) -> Identities {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Identities::read(file.path()).unwrap()
    }

    fn encrypt(recipients: &[Recipient], plaintext: &[u8]) -> Vec<u8> {
        let mut encryptor = Encryptor::new(recipients).unwrap();
        encryptor.write(plaintext).unwrap();
        let mut parts: Vec<Bytes> = std::iter::from_fn(|| encryptor.take(1000)).collect();
        parts.push(encryptor.finish().unwrap());
        parts.concat()
    }

    fn decrypt(identities: &Identities, ciphertext: &[u8]) -> Result<Vec<u8>, String> {
        let mut plaintext = Vec::new();
        let read = identities.decrypt(ciphertext).and_then(|mut reader| reader.read_to_end(&mut plaintext));
        read.map(|_| plaintext).map_err(|error| error.to_string())
    }

    #[test]
    fn each_recipient_decrypts_and_nobody_else() {
        let [(first, one), (second, two), (stranger, _)] = [(); 3].map(|()| generate());
        let ciphertext = encrypt(&[one, two], b"secret");
        for key in [&first, &second] {
            assert_eq!(decrypt(&identities(key), &ciphertext).unwrap(), b"secret");
        }
        assert!(decrypt(&identities(&stranger), &ciphertext).unwrap_err().contains("for another key"));
        assert!(decrypt(&Identities::default(), &ciphertext).unwrap_err().contains("--identity"));
        assert!(decrypt(&identities(&first), b"whisp-backup").unwrap_err().contains("not an encrypted backup"));
    }

    #[test]
    fn a_post_quantum_key_works_but_not_beside_a_classic_one() {
        let key = pq::Identity::generate();
        let recipient: Recipient = key.to_public().to_string().parse().unwrap();
        let ciphertext = encrypt(std::slice::from_ref(&recipient), b"secret");
        assert_eq!(decrypt(&identities(key.to_string().expose_secret()), &ciphertext).unwrap(), b"secret");
        assert!(Encryptor::new(&[recipient, generate().1]).is_err());
    }

    #[test]
    fn damage_and_truncation_are_found_in_the_header_and_in_every_chunk() {
        let (key, recipient) = generate();
        let (key, whole) = (identities(&key), encrypt(&[recipient], &[7; (64 << 10) + 10]));
        // The last chunk has 10 bytes and a tag of 16.
        for at in [MAGIC.len() + 1, 60, 150, 5000, whole.len() - 26, whole.len() - 1] {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            for input in [&damaged, &whole[..at]] {
                let error = decrypt(&key, input).unwrap_err();
                assert!(error.contains("damaged"), "{at}: {error}");
            }
        }
        assert!(decrypt(&key, &[&whole[..], &[0]].concat()).is_err());
    }
}
