//! Streams an uploaded image from the store into the engine, without a copy on disk.

use std::{
    io::{self, BufReader, BufWriter, Read},
    sync::{Arc, OnceLock},
};

use bollard::query_parameters::ImportImageOptionsBuilder;
use bytes::Bytes;
use futures_util::TryStreamExt;
use protocol::{ByteSize, large_file::LargeFile};
use tokio::{net::unix::pipe, runtime::Handle};
use tokio_util::io::ReaderStream;
use whisp_base::task;
use whisp_images::{
    PullError,
    uploaded::{DockerArchive, OpenLayer},
};

use super::failed;
use crate::backend::{
    docker::engine::{Call, Engine},
    uploaded::{self, ImageSource, UploadedImage},
};

const BUFFER_BYTES: usize = 64 << 10;

/// Tells a failure of the store from invalid content, because decompressors do not pass an error on unchanged.
type StoreFailure = Arc<OnceLock<PullError>>;

pub(super) struct Transfer {
    pub source: ImageSource,
    pub secret: String,
    pub max_size: ByteSize,
}

impl Transfer {
    pub async fn run(&self, engine: &Engine, image: UploadedImage, tag: String) -> Result<(), PullError> {
        let failure = StoreFailure::default();
        let explained = |error: PullError| failure.get().cloned().unwrap_or(error);
        let archive = self.verify(image, Arc::clone(&failure)).await.map_err(explained)?;
        send(engine, archive, tag).await.map_err(explained)
    }

    async fn verify(&self, image: UploadedImage, failure: StoreFailure) -> Result<DockerArchive, PullError> {
        let config = self.source.config(&image).await?;
        let source = self.source.clone();
        let open: OpenLayer = Box::new(move |index| {
            let chunks = uploaded::chunks(&image.layers[index]).into_iter();
            let layer =
                LayerReader { source: source.clone(), chunks, rest: Bytes::new(), failure: Arc::clone(&failure) };
            Box::new(BufReader::with_capacity(BUFFER_BYTES, layer))
        });
        let (secret, max_bytes) = (self.secret.clone(), self.max_size.bytes());
        let verified = task::blocking(move || DockerArchive::verify(&config, open, &secret, max_bytes)).await;
        verified.map_err(failed)?.map_err(|error| PullError::Image(error.to_string()))
    }
}

async fn send(engine: &Engine, archive: DockerArchive, tag: String) -> Result<(), PullError> {
    let (reader, writer) = io::pipe().map_err(failed)?;
    let reader = pipe::Receiver::from_owned_fd(reader.into()).map_err(failed)?;
    // If the writer fails, the engine refuses the incomplete archive. A hung engine must not make this wait for it.
    tokio::task::spawn_blocking(move || archive.write(&tag, BufWriter::with_capacity(BUFFER_BYTES, writer)));
    let loaded = engine.call(Call::Load, |docker| async move {
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let body = bollard::body_try_stream(ReaderStream::with_capacity(reader, BUFFER_BYTES));
        let progress = docker.import_image(options, body, None);
        progress.try_for_each(|_| std::future::ready(Ok(()))).await
    });
    loaded.await.map_err(failed)
}

/// Reads a layer on a blocking thread.
struct LayerReader {
    source: ImageSource,
    chunks: std::vec::IntoIter<LargeFile>,
    /// Of the current chunk.
    rest: Bytes,
    failure: StoreFailure,
}

impl Read for LayerReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty()
            && let Some(chunk) = self.chunks.next()
        {
            let source = self.source.clone();
            // A task is cancelled when the runtime shuts down, where the bare future would panic.
            let task = tokio::spawn(async move { source.read(chunk).await });
            let read = Handle::current().block_on(task).map_err(failed).flatten();
            self.rest = read.map_err(|error| io::Error::other(self.failure.get_or_init(|| error).clone()))?;
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
