//! A simulated app: a loopback server that answers each request without a body with its variable `ANSWER`.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use crate::{
    app::{AppProcess, Launch, OutputSink},
    backend::{BinaryCode, CreateError, PreparedCode},
};

#[derive(Default)]
pub(super) struct SimulatedApp {
    /// The listener and the response, between the spawn and the run.
    spawned: Mutex<Option<(TcpListener, String)>>,
    terminated: CancellationToken,
}

async fn serve(stream: TcpStream, response: String) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    while let Some(line) = lines.next_line().await? {
        if line.is_empty() {
            lines.get_mut().write_all(response.as_bytes()).await?;
        }
    }
    Ok(())
}

#[async_trait]
impl AppProcess for SimulatedApp {
    async fn prepare_code(&self, _: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        Ok(PreparedCode::Inline)
    }

    async fn spawn(&self, launch: &Launch) -> Result<u16, CreateError> {
        let failed = |error: io::Error| CreateError::Platform(error.to_string());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        let answer = launch.env.iter().find(|(name, _)| name == "ANSWER").map_or("", |(_, answer)| answer);
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
        *self.spawned.lock() = Some((listener, response));
        Ok(port)
    }

    async fn run(&self, _: &mut OutputSink) -> String {
        let (spawned, mut connections) = (self.spawned.lock().take(), JoinSet::new());
        if let Some((listener, response)) = spawned {
            while let Some(Ok((stream, _))) = self.terminated.run_until_cancelled(listener.accept()).await {
                while connections.try_join_next().is_some() {}
                connections.spawn(serve(stream, response.clone()));
            }
        }
        "exited".to_owned()
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    async fn set_paused(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    async fn terminate(&self) {
        self.terminated.cancel();
    }

    async fn remove(&self) {}
}
