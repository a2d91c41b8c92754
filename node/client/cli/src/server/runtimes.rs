//! The grammar of `whisp runtimes`.

use std::path::PathBuf;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Install the libraries of OpenWhisk's Node.js and Python images; a running node uses them at once
    Install {
        /// Kinds or families, such as nodejs:20, python:default or python [default: all on this machine]
        #[arg(value_name = "KIND")]
        kinds: Vec<String>,
        /// Reinstall libraries that are up to date
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: Options,
    },
    /// List the interpreted kinds on this machine with their interpreters and libraries
    List(Options),
}

/// The node's configuration and the output format.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Configuration file of the node (TOML) [default: /etc/whisp.toml if it is readable and ./whisp-data is absent]
    #[arg(long, value_name = "FILE", env = "WHISP_CONFIG")]
    pub config: Option<PathBuf>,
    /// Data directory of the node [default: whisp-data]
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Print the output as JSON
    #[arg(long)]
    pub json: bool,
}
