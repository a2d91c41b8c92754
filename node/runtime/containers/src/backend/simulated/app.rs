//! A simulated app: a loopback server that answers each request without a body with its variable `ANSWER`.
//!
//! A command consists of these steps, separated by `;`. A word `$NAME` stands for that variable.
//!
//! | step | effect |
//! | --- | --- |
//! | `echo TEXT` | writes a line |
//! | `note FILE TEXT`, `atexit FILE TEXT` | appends a line to a file: now, or when the process ends |
//! | `sleep SECONDS`, `sleep infinity`, `until FILE` | waits, in the last case until the file exists |
//! | `trap` | ignores SIGTERM from now on |
//! | `exit CODE` | exits |
//!
//! A server listens after its last step, and skips unknown ones. Any other command exits with 127 at such a step.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use whisp_base::task::boxed;

use super::note;
use crate::{
    app::{AppProcess, KILLED, Launch, OutputSink, ProcessExit},
    backend::{BinaryCode, CreateError, PreparedCode},
    logs::Stream,
};

const NOT_FOUND: i32 = 127;
const TERMINATED: i32 = 143;
const FILE_POLL: Duration = Duration::from_millis(5);
const BACKLOG: u32 = 1024;

#[derive(Default)]
pub(super) struct SimulatedApp {
    /// Set between the spawn and the run.
    spawned: Mutex<Option<Program>>,
    ignores_sigterm: AtomicBool,
    terminated: CancellationToken,
    killed: CancellationToken,
}

struct Program {
    command: String,
    env: HashMap<String, String>,
    /// A server's socket, which does not listen yet.
    socket: Option<TcpSocket>,
}

/// Appends a line to a file when it is dropped.
struct LastNote(PathBuf, String);

impl Drop for LastNote {
    fn drop(&mut self) {
        // The test may have removed its directory.
        let _ = note(&self.0, &self.1);
    }
}

impl SimulatedApp {
    /// Returns the exit code.
    async fn execute(&self, program: Program, output: &mut OutputSink) -> io::Result<i32> {
        let Program { command, env, socket } = program;
        let variable = |name: &str| env.get(name).map_or("", String::as_str);
        let mut last_notes = Vec::new();
        for step in command.split(';') {
            let words: Vec<&str> =
                step.split_whitespace().map(|word| word.strip_prefix('$').map_or(word, variable)).collect();
            match &words[..] {
                ["echo", text @ ..] => output(Stream::Stdout, (text.join(" ") + "\n").as_bytes()),
                ["note", file, text @ ..] => note(Path::new(file), &text.join(" "))?,
                ["atexit", file, text @ ..] => last_notes.push(LastNote(PathBuf::from(file), text.join(" "))),
                ["sleep", seconds] => {
                    let seconds: f64 = seconds.parse().map_err(io::Error::other)?;
                    sleep(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)).await;
                }
                ["until", file] => {
                    while !Path::new(file).exists() {
                        sleep(FILE_POLL).await;
                    }
                }
                ["trap"] => self.ignores_sigterm.store(true, Ordering::SeqCst),
                ["exit", code] => return code.parse().map_err(io::Error::other),
                [_, ..] if socket.is_none() => return Ok(NOT_FOUND),
                _ => {}
            }
        }
        match socket {
            Some(socket) => listen(socket, variable("ANSWER")).await,
            None => Ok(0),
        }
    }
}

async fn listen(socket: TcpSocket, answer: &str) -> io::Result<i32> {
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
    let (listener, mut connections) = (socket.listen(BACKLOG)?, JoinSet::new());
    loop {
        let (stream, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}
        connections.spawn(serve(stream, response.clone()));
    }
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

#[boxed]
impl AppProcess for SimulatedApp {
    async fn prepare_code(&self, _: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        Ok(PreparedCode::Inline)
    }

    async fn spawn(&self, launch: &Launch, command: Option<&str>) -> Result<u16, CreateError> {
        let failed = |error: io::Error| CreateError::Platform(error.to_string());
        let socket = TcpSocket::new_v4().map_err(failed)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).map_err(failed)?;
        let port = socket.local_addr().map_err(failed)?.port();
        *self.spawned.lock() = Some(Program {
            command: command.or(launch.app.command.as_deref()).unwrap_or_default().to_owned(),
            env: launch.env.iter().cloned().collect(),
            socket: command.is_none().then_some(socket),
        });
        Ok(port)
    }

    async fn run(&self, output: &mut OutputSink) -> ProcessExit {
        let Some(program) = self.spawned.lock().take() else { return ProcessExit::REMOVED };
        ProcessExit::Code(tokio::select! {
            code = self.execute(program, output) => code.unwrap_or(1),
            () = self.terminated.cancelled() => TERMINATED,
            () = self.killed.cancelled() => KILLED,
        })
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    async fn set_paused(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    async fn terminate(&self) {
        if !self.ignores_sigterm.load(Ordering::SeqCst) {
            self.terminated.cancel();
        }
    }

    async fn kill(&self) {
        self.killed.cancel();
    }

    async fn remove(&self) {}
}
