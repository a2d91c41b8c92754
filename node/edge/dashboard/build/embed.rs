//! Compresses the bundle and writes the table of files that `src/lib.rs` includes.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use siphasher::sip::SipHasher13;

use crate::{Error, at, entries, remove_directory};

pub fn write_table(dist: &Path, out: &Path) -> Result<(), Error> {
    if !dist.join("index.html").is_file() {
        return Err(format!("{} has no index.html, so it is not a built dashboard", dist.display()));
    }
    let compressed = out.join("gzip");
    remove_directory(&compressed)?;
    fs::create_dir(&compressed).map_err(at(&compressed))?;
    let mut table = String::from("&[\n");
    for (number, file) in files(dist)?.iter().enumerate() {
        let content = fs::read(file).map_err(at(file))?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let gzip = encoder.write_all(&content).and_then(|()| encoder.finish()).map_err(at(file))?;
        fs::write(compressed.join(number.to_string()), gzip).map_err(at(&compressed))?;

        // Nodes behind one balancer must give a file the same tag, whichever compiler has built them.
        let etag = format!("W/\"{:016x}\"", SipHasher13::new().hash(&content));
        let (path, content_type) = (file.strip_prefix(dist).unwrap_or(file).to_string_lossy(), content_type(file)?);
        table += &format!(
            "File {{ path: {path:?}, content_type: {content_type:?}, etag: {etag:?}, \
             gzip: include_bytes!(\"gzip/{number}\") }},\n"
        );
    }
    fs::write(out.join("files.rs"), table + "]\n").map_err(at(out))
}

fn files(path: &Path) -> Result<Vec<PathBuf>, Error> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    Ok(entries(path)?.iter().map(|entry| files(entry)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn content_type(file: &Path) -> Result<&'static str, Error> {
    Ok(match file.extension().and_then(|extension| extension.to_str()) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        Some("json" | "map") => "application/json",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("ico") => "image/x-icon",
        Some("woff2") => "font/woff2",
        _ => return Err(format!("cannot embed {}: its extension has no known content type", file.display())),
    })
}
