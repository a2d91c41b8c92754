//! Batches a namespace's gets. Those that arrive while a batch is at the leader form the next one, so every get is
//! still read after it began.

use protocol::{
    EntityName,
    kv::{Answer, Read},
};
use tokio::sync::{mpsc, oneshot};
use whisp_base::task;
use whisp_cluster::raft::{Groups, ProposeError};

const MAX_BATCH: usize = 64;

type Get = (Read, oneshot::Sender<Result<Answer, ProposeError>>);

/// Its task ends when it is dropped. The namespace's permits bound the bytes of a batch.
pub(super) struct Batcher(mpsc::Sender<Get>);

impl Batcher {
    pub fn start(groups: Groups, namespace: EntityName) -> Self {
        let (queue, receiver) = mpsc::channel(MAX_BATCH);
        task::spawn(run(groups, namespace, receiver));
        Self(queue)
    }

    pub async fn read(&self, read: Read) -> Result<Answer, ProposeError> {
        let (reply, answer) = oneshot::channel();
        self.0.send((read, reply)).await.map_err(|_| ProposeError::Stopped)?;
        answer.await.map_err(|_| ProposeError::Stopped)?
    }
}

async fn run(groups: Groups, namespace: EntityName, mut queue: mpsc::Receiver<Get>) {
    let mut gets = Vec::new();
    while queue.recv_many(&mut gets, MAX_BATCH).await > 0 {
        // A cancelled get has returned its permit.
        let (reads, replies): (Vec<_>, Vec<_>) = gets.drain(..).filter(|(_, reply)| !reply.is_closed()).unzip();
        if reads.is_empty() {
            continue;
        }
        match groups.read_kv(namespace.clone(), reads).await {
            Ok(answers) => replies.into_iter().zip(answers).for_each(|(reply, answer)| drop(reply.send(Ok(answer)))),
            Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
        }
    }
}
