//! The node's side of the [`Connector`] methods. Every error that they return is redacted.

use std::{sync::Arc, time::Duration};

use protocol::ByteSize;
use tokio::runtime::Handle;
use whisp_egress::Egress;

use super::{
    Method, Output,
    process::{Call, Processes},
};
use crate::{
    monitor::Monitor,
    redact::redact,
    source::{Batch, Connector, Feed, MAX_POSITION, Position, Source, SourceError},
};

/// For all methods but [`Connector::stream`].
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Connectors(Arc<Processes>);

/// A running [`Connector::stream`]. Dropping it cancels the call.
pub(crate) struct Stream<'a> {
    source: &'a dyn Source,
    feed: &'a Feed,
    call: Call,
}

impl Connectors {
    pub fn new(egress: Egress, memory: ByteSize, runtime: Handle) -> Self {
        Self(Arc::new(Processes::new(egress, memory, runtime)))
    }

    /// The position is empty for a source without a connector.
    pub async fn prepare(&self, source: &dyn Source, feed: &Feed) -> Result<Position, SourceError> {
        self.request(source, feed, Method::Prepare).await
    }

    pub async fn update(&self, source: &dyn Source, feed: &Feed, position: &str) -> Result<(), SourceError> {
        self.request(source, feed, Method::Update(position.to_owned())).await.map(drop)
    }

    pub async fn can_wait(&self, source: &dyn Source, feed: &Feed) -> Result<bool, SourceError> {
        Ok(self.request(source, feed, Method::CanWait).await? == "true")
    }

    pub async fn release(&self, source: &dyn Source, feed: &Feed) -> Result<(), SourceError> {
        if source.connector().is_some_and(Connector::needs_release) {
            self.request(source, feed, Method::Release).await?;
        }
        Ok(())
    }

    /// The stream's reports go to `monitor`.
    pub fn stream<'a>(
        &self,
        source: &'a dyn Source,
        feed: &'a Feed,
        position: &str,
        monitor: Arc<Monitor>,
    ) -> Stream<'a> {
        Stream { source, feed, call: self.0.call(source, feed, Method::Stream(position.to_owned()), Some(monitor)) }
    }

    async fn request(&self, source: &dyn Source, feed: &Feed, method: Method) -> Result<Position, SourceError> {
        if source.connector().is_none() {
            return Ok(Position::new());
        }
        let mut call = self.0.call(source, feed, method, None);
        let error = match tokio::time::timeout(TIMEOUT, call.next()).await {
            Ok(Output::Done(Ok(position))) if position.len() <= MAX_POSITION => return Ok(position),
            Ok(Output::Done(Err(SourceError(text)))) => redact(source, feed, &text),
            Ok(Output::Done(Ok(_)) | Output::Batch(_)) => "the connector sent an invalid answer".to_owned(),
            Err(_) => format!("the server did not answer within {} seconds", TIMEOUT.as_secs()),
        };
        Err(SourceError(error))
    }
}

impl Stream<'_> {
    pub async fn next_batch(&mut self) -> Result<Batch, SourceError> {
        match self.call.next().await {
            Output::Batch(batch) => Ok(batch),
            Output::Done(Err(SourceError(text))) => Err(SourceError(redact(self.source, self.feed, &text))),
            Output::Done(Ok(_)) => Err(SourceError("the stream ended".to_owned())),
        }
    }

    /// Tells the source that the last batch is committed.
    pub fn acknowledge(&self) {
        self.call.acknowledge();
    }
}
