//! Encrypts a manual backup before it leaves the node, so that no client can skip that.

use anyhow::Context;
use bytes::Bytes;
use tokio::sync::mpsc;
use whisp_admin_api::encrypted_backup::{Frame, MAX_FRAME};
use whisp_base::task;

use super::take::Stream;
use crate::backup_encryption::{Encryptor, Recipient};

/// Small, because a client gives up if nothing arrives for 30 s.
const FRAME_BYTES: usize = 64 << 10;
const BUFFERED_FRAMES: usize = 16;

impl Stream {
    /// The backup as encoded [`Frame`]s. Dropping the receiver aborts it.
    pub(crate) fn encrypted_for(self, recipients: Vec<Recipient>) -> mpsc::Receiver<Bytes> {
        let (out, frames) = mpsc::channel(BUFFERED_FRAMES);
        task::spawn(async move {
            let last = match self.encrypt(&recipients, &out).await {
                Ok(()) => Frame::End,
                Err(error) => Frame::Aborted(error.to_string()),
            };
            // This fails only if nobody listens.
            let _ = out.send(last.encode().into()).await;
        });
        frames
    }

    async fn encrypt(self, recipients: &[Recipient], out: &mpsc::Sender<Bytes>) -> anyhow::Result<()> {
        let (Self { mut bytes, outcome }, mut encryptor) = (self, Encryptor::new(recipients)?);
        let send = |ciphertext: &[u8]| out.send(Frame::Ciphertext(ciphertext.to_vec()).encode().into());
        while let Some(plaintext) = bytes.recv().await {
            encryptor = task::blocking(move || encryptor.write(&plaintext).map(|()| encryptor)).await??;
            while let Some(ciphertext) = encryptor.take(FRAME_BYTES) {
                send(&ciphertext).await?;
            }
        }
        outcome.await.context("the node is stopping")??;
        for ciphertext in encryptor.finish()?.chunks(MAX_FRAME) {
            send(ciphertext).await?;
        }
        Ok(())
    }
}
