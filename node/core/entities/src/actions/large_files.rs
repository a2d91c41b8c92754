//! Brings a version's large files to containers and builds, and stores those that a build has written.

use std::{io::Cursor, sync::Arc};

use protocol::{
    ErrorCode,
    entity::Action,
    large_file::{CodeFile, CodeFiles},
};
use whisp_containers::{
    backend::process::builds::{BuildError, BuildLog, BuildOutput, WrittenFile},
    built::{FileOffer, ReadLargeFile},
};
pub use whisp_plan::large_code::FileList;
use whisp_plan::{large_code::SOURCE_ONLY_PREFIX, uploaded_image};

use crate::{
    Entities, EntityError,
    uploads::{self, Uploads},
};

/// The large files that the code of `action` sees.
pub fn visible(action: &Action) -> Vec<CodeFile> {
    let mut files = CodeFiles::of(action).files;
    files.retain(|file| !file.path.starts_with(SOURCE_ONLY_PREFIX));
    if uploaded_image::name_in(&action.exec).is_some() {
        files.retain(|file| !file.path.starts_with(uploaded_image::FILE_PREFIX));
    }
    files
}

/// `action` must be stored or planned, which shows that its namespace owns the files.
pub fn offer(entities: &Entities, action: &Action) -> FileOffer {
    let entities = entities.clone();
    let read: ReadLargeFile = Arc::new(move |content, to| {
        let entities = entities.clone();
        Box::pin(async move { uploads::copy(&entities, &content, Box::new(to)).await.map_err(|it| it.to_string()) })
    });
    FileOffer { files: visible(action), read }
}

/// Whether the cluster has lost a part of `action`'s large files, which only another deployment can repair.
pub async fn are_lost(entities: &Entities, action: &Action) -> bool {
    let chunks: Vec<_> = CodeFiles::of(action).files.iter().flat_map(|file| file.content.sized_chunks()).collect();
    !chunks.is_empty() && !entities.0.blobs.unavailable_chunks(chunks).await.is_empty()
}

/// Completes `output.files` with the files that the build has written, and with those `of_source` that it has removed,
/// which a client still needs to read the source back.
pub(super) async fn store(
    uploads: Uploads,
    output: &mut BuildOutput,
    of_source: &[CodeFile],
    log: &mut BuildLog,
) -> Result<(), BuildError> {
    if !output.written_files.is_empty() {
        log.progress("Storing the large files");
    }
    for WrittenFile { path, executable, content } in std::mem::take(&mut output.written_files) {
        let content = uploads.store(Box::new(Cursor::new(content))).await.map_err(not_stored)?;
        output.files.push(CodeFile { path, executable, content });
    }
    for (number, file) in of_source.iter().enumerate() {
        if output.files.iter().all(|kept| kept.content != file.content) {
            output.files.push(CodeFile { path: format!("{SOURCE_ONLY_PREFIX}{number}"), ..file.clone() });
        }
    }
    Ok(())
}

fn not_stored(error: EntityError) -> BuildError {
    if matches!(error.code(), ErrorCode::Internal | ErrorCode::Unavailable) {
        tracing::warn!(%error, "failed to store a build's large file");
    }
    BuildError::Failed { cause: format!("its large files cannot be stored. {}", error.text()), output: Vec::new() }
}
