//! Transfers the large files that an action's code lists, one chunk at a time.

use std::{
    borrow::Cow,
    collections::HashSet,
    fs::File,
    io::{self, Cursor, Write},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::large_file::{CHUNK_SIZE, ChunkHash, ChunkList, CodeFile, MissingChunks};
use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;
use whisp_plan::large_code::{BULK_FILE, FileList, ZipJoiner};
use zip::ZipArchive;

use super::{
    Client, MIN_UPLOAD_RATE, Method, OpenResponse, Reply, TIMEOUT, hosts::Repeat, refusal::Request,
    transport::NoResponse,
};
use crate::{
    DEFAULT_NAMESPACE, Error, Route, output,
    progress::Progress,
    source::{self, IGNORE_FILE},
};

/// Between the attempts to transfer a chunk. Together they outlast an election or a restart.
const RETRY_SECONDS: [u64; 4] = [1, 2, 4, 8];

#[derive(Deserialize)]
struct ActionBody<'a> {
    #[serde(borrow)]
    exec: ExecBody<'a>,
}

#[derive(Deserialize)]
struct ExecBody<'a> {
    #[serde(borrow)]
    code: Cow<'a, str>,
}

/// The large code of a client's namespace.
pub struct LargeCode<'a>(pub &'a Client);

impl LargeCode<'_> {
    /// Reads an entity. An action's code may only list its large files, which suffices to compare it or to store it again.
    pub fn get(&self, route: &Route) -> Result<Reply, Error> {
        let reply = self.0.send(Method::GET, route, None)?;
        if reply.status == 413 {
            return self.0.send(Method::GET, &route.clone().query("largeFiles", true), None)?.success();
        }
        reply.success()
    }

    /// Writes `code` to the empty file `to`, with its large files if it lists any.
    pub fn save(&self, code: &[u8], mut to: File) -> Result<(), Error> {
        let Some(list) = FileList::read(code).map_err(unsaved)? else { return to.write_all(code).map_err(unsaved) };
        let mut zip = ZipJoiner::new(to);
        zip.add_archive(ZipArchive::new(Cursor::new(code)).map_err(unsaved)?, code.len() as u64).map_err(unsaved)?;
        for file in &list.files {
            if file.path == BULK_FILE {
                let mut bulk = source::temporary_file()?;
                self.download(file, &mut bulk)?;
                let bulk = ZipArchive::new(io::BufReader::new(bulk)).map_err(unsaved)?;
                zip.add_archive(bulk, file.content.size).map_err(unsaved)?;
            } else if let Some(entry) = zip.start_file(file).map_err(unsaved)? {
                self.download(file, entry)?;
            }
        }
        zip.finish().map(drop).map_err(unsaved)
    }

    /// If `body` is that of an action, uploads those chunks of its large files that the namespace lacks.
    pub(super) fn upload_for(&self, body: &[u8]) -> Result<(), Error> {
        let Some(FileList { files, .. }) = list_in(body) else { return Ok(()) };
        self.check_size(&files)?;
        let mut missing = self.missing(&files)?;
        for file in &files {
            if file.content.chunks.iter().any(|hash| missing.contains(hash)) {
                self.upload(file, &mut missing).map_err(|it| it.context(format!("cannot upload {}", label(file))))?;
            }
        }
        Ok(())
    }

    /// The chunks of `files` that the namespace lacks.
    pub(crate) fn missing<'f>(
        &self,
        files: impl IntoIterator<Item = &'f CodeFile>,
    ) -> Result<HashSet<ChunkHash>, Error> {
        let chunks = ChunkList { chunks: files.into_iter().flat_map(|file| file.content.chunks.clone()).collect() };
        let MissingChunks { missing } = self.0.post(&uploads(), &chunks)?.json()?;
        Ok(missing.into_iter().collect())
    }

    fn check_size(&self, files: &[CodeFile]) -> Result<(), Error> {
        let size = files.iter().fold(0, |sum, file| file.content.size.saturating_add(sum));
        let limit = match self.0.build_support()?.max_code_bytes {
            Some(limit) if size <= limit => return Ok(()),
            Some(limit) => format!("{} MB, the host's setting containers.max_code_size", limit >> 20),
            None => "36 MB zipped, which only a Whisp host lifts".to_owned(),
        };
        let largest = files.iter().max_by_key(|file| file.content.size);
        let largest = largest.map(|file| format!(" (largest: {} {} MB)", label(file), file.content.size >> 20));
        Err(Error::Usage(format!(
            "The code exceeds the limit of {limit}; list what it does not need in {IGNORE_FILE}{}",
            largest.unwrap_or_default()
        )))
    }

    fn upload(&self, file: &CodeFile, missing: &mut HashSet<ChunkHash>) -> Result<(), Error> {
        let progress = self.progress("uploading", file);
        let changed = || Error::Failed("it changed during the upload; try again".to_owned());
        let (mut hashes, mut done) = (file.content.chunks.iter(), 0);
        let read = source::read_chunks(&file.content, &mut |chunk| {
            let hash = hashes.next().ok_or_else(changed)?;
            if missing.remove(hash) {
                if ChunkHash::of(chunk) != *hash {
                    return Err(changed());
                }
                self.send_chunk(hash, chunk)?;
            }
            done += chunk.len() as u64;
            progress.set_position(done);
            Ok(())
        });
        read.ok_or_else(not_owned)??;
        if done == file.content.size { Ok(()) } else { Err(changed()) }
    }

    pub(crate) fn send_chunk(&self, hash: &ChunkHash, chunk: &[u8]) -> Result<(), Error> {
        with_retries(|| self.put_chunk(hash, chunk))
    }

    fn put_chunk(&self, hash: &ChunkHash, chunk: &[u8]) -> Result<(), Error> {
        let client = self.0;
        let path = client.path(&uploads().join(&hash.to_string()));
        let (user, password) = client.key().split_once(':').unwrap_or((client.key(), ""));
        let timeout = TIMEOUT + Duration::from_secs(CHUNK_SIZE as u64 / MIN_UPLOAD_RATE);
        let raw = client.hosts.send(Repeat::Safe, |host| {
            let (url, started) = (format!("{}{path}", host.base()), Instant::now());
            let request = host.http.put(&url).basic_auth(user, Some(password)).timeout(timeout);
            let sent = request.header(CONTENT_TYPE, "application/octet-stream").body(chunk.to_vec()).send();
            let response = sent.map_err(|error| NoResponse::of_request(&host.url, error))?;
            let status = response.status();
            let request = Request { method: Method::PUT, url, json: None };
            Ok((status, client.receive(host, OpenResponse { response, request, started })?))
        })?;
        client.reply(raw).success().map(drop)
    }

    pub(crate) fn download(&self, file: &CodeFile, to: &mut dyn Write) -> Result<(), Error> {
        let (progress, mut done) = (self.progress("downloading", file), 0);
        for hash in &file.content.chunks {
            let chunk = with_retries(|| self.get_chunk(hash));
            let chunk = chunk.map_err(|error| error.context(format!("cannot download {}", label(file))))?;
            to.write_all(&chunk).map_err(unsaved)?;
            done += chunk.len() as u64;
            progress.set_position(done);
        }
        Ok(())
    }

    fn get_chunk(&self, hash: &ChunkHash) -> Result<Vec<u8>, Error> {
        let raw = self.0.get_raw(&uploads().join(&hash.to_string()))?;
        match raw.status {
            200 if ChunkHash::of(&raw.body) == *hash => Ok(raw.body),
            200 => Err(Error::Failed("the host sent other content".to_owned())),
            404 => Err(not_owned()),
            _ => Err(self.0.reply(raw).error()),
        }
    }

    fn progress(&self, verb: &str, file: &CodeFile) -> Progress {
        self.progress_of(&format!("{verb} {}", label(file)), Some(file.content.size))
    }

    pub(crate) fn progress_of(&self, label: &str, total: Option<u64>) -> Progress {
        Progress::bytes(label, total, self.0.options.progress)
    }
}

/// `None` also for an invalid list, which the host reports.
fn list_in(body: &[u8]) -> Option<FileList> {
    let code = serde_json::from_slice::<ActionBody<'_>>(body).ok()?.exec.code;
    let start = STANDARD.decode(code.get(..FileList::MARK_BYTES.div_ceil(3) * 4)?).ok()?;
    if !FileList::begins(&start) {
        return None;
    }
    FileList::read(&STANDARD.decode(code.as_bytes()).ok()?).ok()?
}

fn with_retries<T>(attempt: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
    for seconds in RETRY_SECONDS {
        match attempt() {
            Err(error) if matches!(error, Error::Unreachable(_)) || matches!(error.status(), Some(429 | 502..=504)) => {
                std::thread::sleep(Duration::from_secs(seconds));
            }
            outcome => return outcome,
        }
    }
    attempt()
}

fn uploads() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "uploads"])
}

fn label(file: &CodeFile) -> Cow<'_, str> {
    if file.path == BULK_FILE { "the small files".into() } else { output::clean(&file.path) }
}

fn not_owned() -> Error {
    Error::Failed("this namespace does not have it, and large files are not shared between namespaces".to_owned())
}

fn unsaved(cause: impl std::fmt::Display) -> Error {
    Error::Failed(format!("Unable to save the code: {cause}"))
}
