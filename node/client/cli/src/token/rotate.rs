//! `whisp token rotate`.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use whisp_admin_api::{Done, MAX_TOKEN_LENGTH, RotateToken, RotationProgress, Token};

use crate::{CliError, Target, client, print};

/// One request makes four commits, and calls every member between them.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Leaves room for a byte order mark and white space.
const MAX_FILE: u64 = 2 * MAX_TOKEN_LENGTH as u64;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// File with the new token, or - for standard input [default: a random token]
    #[arg(long, value_name = "FILE")]
    new_token_file: Option<PathBuf>,
    /// Do not wait for calls in flight between nodes; forwarded invocations may fail
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

pub fn run(Arguments { new_token_file, force, target }: Arguments) -> Result<(), CliError> {
    // The path is not shown, because it may be the token itself.
    let unreadable = |error| CliError::Usage(format!("cannot read --new-token-file: {error}"));
    let token = new_token_file.as_deref().map(read).transpose().map_err(unreadable)?;
    let rotate = |token| client::post_within(&target, "/token/rotate", &RotateToken { token, force }, TIMEOUT);
    let mut progress: RotationProgress = rotate(token)?;
    let outcome = if progress.changed {
        "every node now accepts only the new token; update --token, WHISP_TOKEN or cluster.token where you set them"
    } else {
        "that is the cluster token already; nothing changed"
    };
    while progress.pending_calls > 0 {
        eprintln!("whisp: waiting for calls made with the old token: {} (--force ends them)", progress.pending_calls);
        progress = rotate(Some(progress.token))?;
    }
    eprintln!("whisp: {outcome}");
    for name in &progress.locked_out {
        eprintln!(
            "whisp: warning: the evicted node {name} is locked out; run `whisp node remove {name}`, and add the machine \
             again with an empty data directory"
        );
    }
    // A token that the caller has supplied stays out of the output, which a pipeline may log.
    if new_token_file.is_some() {
        return print(&target, "", &Done {});
    }
    let token = Token { token: progress.token };
    print(&target, &token.token, &token)
}

fn read(path: &Path) -> io::Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    if source.take(MAX_FILE + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE {
        return Err(io::Error::other(format!("a token has at most {MAX_TOKEN_LENGTH} bytes")));
    }
    Ok(whisp_base::text::decode(&bytes)?.trim().to_owned())
}
