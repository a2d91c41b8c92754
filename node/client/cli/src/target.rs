//! The flags that select the node of an admin command.

use std::path::{Path, PathBuf};

use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};

/// Default data directory, relative to the working directory.
pub const DEFAULT_DATA_DIR: &str = "whisp-data";
/// Data directory of the systemd service.
pub const SERVICE_DATA_DIR: &str = "/var/lib/whisp";

/// The node to contact and the output format.
#[derive(Debug)]
pub struct Target {
    pub data_dir: PathBuf,
    /// Takes the place of the socket in `data_dir`.
    pub remote: Option<RemoteNode>,
    pub json: bool,
}

#[derive(Debug)]
pub struct RemoteNode {
    pub url: String,
    pub token_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Flags {
    /// Data directory of a node on this machine [default: ./whisp-data if it exists, else /var/lib/whisp]
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// URL of a remote node, such as https://fn.example.com, or several with commas; needs an admin token
    #[arg(long, value_name = "URL", env = "WHISP_ADMIN_URL")]
    url: Option<String>,
    /// File with the admin token for --url [default: the token in WHISP_ADMIN_TOKEN]
    #[arg(long, value_name = "FILE", env = "WHISP_ADMIN_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// CA certificates (PEM) to trust for --url, such as from `whisp tls ca` [default: the system's]
    #[arg(long, value_name = "FILE", env = "WHISP_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Print the output as JSON
    #[arg(long)]
    json: bool,
}

impl Target {
    pub fn local(data_dir: PathBuf, json: bool) -> Self {
        Self { data_dir, remote: None, json }
    }
}

/// Not derived, because a flag must win over the other flag's environment variable: a leftover variable must not send
/// a command to another cluster.
impl FromArgMatches for Target {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Flags { data_dir, url, token_file, ca_file, json } = Flags::from_arg_matches(matches)?;
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_flag("data_dir") && is_flag("url") {
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, "--data-dir cannot be combined with --url"));
        }
        let url = url.filter(|url| is_flag("url") || !is_flag("data_dir") && !url.is_empty());
        if url.is_none() && (is_flag("token_file") || is_flag("ca_file")) {
            return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, "--token-file and --ca-file need --url"));
        }
        let data_dir = data_dir.unwrap_or_else(|| default_dir(DEFAULT_DATA_DIR.as_ref(), SERVICE_DATA_DIR.as_ref()));
        Ok(Self { data_dir, remote: url.map(|url| RemoteNode { url, token_file, ca_file }), json })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}

/// A node that was started in the working directory takes precedence over the machine's service.
fn default_dir(local: &Path, service: &Path) -> PathBuf {
    if !local.exists() && service.is_dir() { service } else { local }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_the_default_only_without_local_data() {
        let root = tempfile::tempdir().unwrap();
        let (local, service) = (root.path().join("local"), root.path().join("service"));
        assert_eq!(default_dir(&local, &service), local);
        std::fs::create_dir(&service).unwrap();
        assert_eq!(default_dir(&local, &service), service);
        std::fs::create_dir(&local).unwrap();
        assert_eq!(default_dir(&local, &service), local);
    }
}
