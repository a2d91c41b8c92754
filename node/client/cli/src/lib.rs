//! The command line, for Linux, macOS and Windows. The commands for namespaces and projects come from [`whisp_client`]
//! and [`whisp_project`], and use the REST API. The admin commands call a running node over HTTPS with `--url`, or else
//! over its admin socket.
//!
//! On its own, this crate is the client. The server adds the socket and commands such as `whisp start` by implementing
//! [`server::Server`].
//!
//! A module uses only those above it in this table, and a test checks that.
//!
//! | Module | Job |
//! | --- | --- |
//! | `table` | Tables for the terminal |
//! | `confirm` | Asks for consent to what cannot be undone |
//! | `lenient` | Lets flags and variables accept what people type |
//! | `target` | [`Target`]: the flags that select a node |
//! | `client_only` | What the client says about the commands that need the server |
//! | `server` | What the server adds to the command line |
//! | `client` | Requests to the admin API |
//! | `context_flag` | `--stage` as an alias of `--context` |
//! | `kebab_case` | Aliases of flags |
//! | `verbs` | Synonyms of verbs, and suggestions for an unknown command |
//! | `examples` | Examples for the help |
//! | `help` | The top-level help |
//! | `wsk` | Accepts the command lines of `wsk` and `wskadmin` |
//! | `wskdeploy` | Accepts those of `wskdeploy` |
//! | `name_completion` | Completes the names of entities |
//! | `shell` | `whisp completions` and `whisp man` |
//! | `schema` | `whisp schema` |
//! | `admin_token` | `whisp admin-token` |
//! | `audit` | `whisp audit` and `whisp cluster audit` |
//! | `notify` | `whisp notify` and `whisp cluster notify` |
//! | `cluster` | `whisp cluster` |
//! | `domains` | `whisp domain` |
//! | `images` | `whisp image` |
//! | `toolchains` | `whisp toolchain` |
//! | `limits` | `whisp limits` |
//! | `nodes` | `whisp node` |
//! | `status` | `whisp status` |
//! | `tls` | `whisp tls` |
//! | `token` | `whisp token` |
//! | `usage` | `whisp usage` |
//! | `user` | `whisp user` |
//! | `setup` | `whisp setup` |
//!
//! Exit codes: 0 success, 1 refused or failed, 2 usage error, 3 node unreachable, 4 node removed. The commands for
//! namespaces use those of `wsk`.

mod admin_token;
mod audit;
pub mod client;
mod client_only;
mod cluster;
mod confirm;
mod context_flag;
mod domains;
mod examples;
mod help;
mod images;
mod kebab_case;
#[cfg(test)]
mod layering;
pub mod lenient;
mod limits;
mod name_completion;
mod nodes;
mod notify;
mod schema;
pub mod server;
mod setup;
mod shell;
mod status;
pub mod table;
mod target;
mod tls;
mod token;
mod toolchains;
mod usage;
mod user;
mod verbs;
mod wsk;
mod wskdeploy;

use std::{ffi::OsString, process::ExitCode};

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use whisp_client::platform;

pub use self::{
    cluster::backup,
    target::{DEFAULT_DATA_DIR, SERVICE_DATA_DIR, Target},
};
use self::{server::ServerCommand, wskdeploy::ExpectedNamespace};

/// A clustered serverless platform that speaks OpenWhisk
#[derive(Parser)]
#[command(name = "whisp", version, propagate_version = true, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The whole grammar, for a program called `name`.
pub fn grammar(name: &'static str) -> clap::Command {
    let root = help::apply(wskdeploy::add_flags(Cli::command().name(name)));
    let root = if name == "wsk" { hide_map_start(root) } else { examples::add(add_aliases(root)) };
    if server::installed().is_some() { root } else { client_only::add_notes(root) }
}

fn add_aliases(root: clap::Command) -> clap::Command {
    kebab_case::add_aliases(context_flag::add_stage_alias(verbs::add_synonyms(root)))
}

fn hide_map_start(root: clap::Command) -> clap::Command {
    root.mut_subcommand("map", |map| map.mut_subcommand("start", |start| start.hide(true)))
}

/// A command line that follows [`grammar`].
struct Parsed {
    cli: Cli,
    stage: Option<(String, whisp_client::Connection)>,
    namespace: Option<ExpectedNamespace>,
}

impl FromArgMatches for Parsed {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        context_flag::note_for_hints(matches);
        Ok(Self {
            cli: Cli::from_arg_matches(matches)?,
            stage: context_flag::stage(matches),
            namespace: ExpectedNamespace::find(matches)?,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Project(Box<whisp_project::Command>),
    /// Deploy and manage web apps, which run unchanged at their own host name
    #[command(subcommand)]
    App(Box<whisp_project::AppCommand>),
    /// List, run, pause and resume the scheduled jobs of functions and apps
    #[command(subcommand)]
    Schedule(Box<whisp_project::ScheduleCommand>),
    /// Store passwords and tokens that actions and apps get as environment variables
    #[command(subcommand)]
    Secret(Box<whisp_project::SecretCommand>),
    /// Post failures to Slack, Discord, Teams, ntfy or a webhook, and list what is failing
    #[command(subcommand)]
    Notify(Box<notify::Command>),
    /// Read and write the namespace's key-value store
    #[command(subcommand)]
    State(Box<whisp_client::commands::state::Command>),
    /// Start, follow, cancel and rerun maps, which run an action on many inputs
    #[command(subcommand)]
    Map(Box<whisp_client::commands::map::Command>),
    /// Tell what became of an activation, a fire, a map or a request, by its ID or the code of its error
    Lookup(Box<whisp_client::commands::lookup::Arguments>),
    /// Show the calls, errors and latency of functions, sequences and apps
    Stats(Box<whisp_client::commands::stats::Arguments>),
    /// Give people and programs their own keys, with a role and a lifetime
    #[command(subcommand)]
    Key(Box<whisp_client::commands::key::Command>),
    /// Sign in through the cluster's identity provider, and save the key in ~/.wskprops
    Login(Box<whisp_client::commands::login::Login>),
    /// End the sign-in and remove its key
    Logout(Box<whisp_client::Connection>),
    /// Save hosts and keys under names, and switch between them
    #[command(subcommand)]
    Context(Box<whisp_client::commands::context::Command>),
    /// Show the namespace, role and host in effect, and where they are set
    Whoami(Box<whisp_client::Connection>),
    /// Show who changed what in the namespace, when and from where
    Audit(Box<audit::OfNamespace>),
    #[command(flatten)]
    Client(Box<whisp_client::Command>),
    /// Run a node until it is stopped by Ctrl-C or SIGTERM
    Start(server::NodeFlags),
    /// Create a user on a running node and save its key in ~/.wskprops
    ///
    /// Run it again at any time; it reuses the user. Under sudo it writes the file of the user who ran sudo.
    Setup(setup::Arguments),
    /// Show the status of a running node
    Status(Target),
    /// Create, show, block and delete users, and rotate their keys
    #[command(subcommand)]
    User(user::Command),
    /// Set, show and delete the limits of a namespace
    #[command(subcommand)]
    Limits(limits::Command),
    /// Report activations, run time and cost by day, namespace and action
    ///
    /// An operator gets all namespaces, from the node on this machine or with --url. Anyone else gets the namespace of
    /// their key.
    Usage(usage::Arguments),
    /// Manage namespaces' custom domains and the host names of apps
    #[command(subcommand)]
    Domain(domains::Command),
    /// List, drain and remove cluster nodes
    #[command(subcommand)]
    Node(nodes::Command),
    /// Back up, restore and verify the cluster's data, and finalize upgrades
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Print or rotate the cluster token, or print the command that adds a machine
    Token(token::Arguments),
    /// Create, list and revoke the tokens for remote administration
    #[command(subcommand)]
    AdminToken(admin_token::Command),
    /// Export the cluster's CA and renew ACME certificates
    #[command(subcommand)]
    Tls(tls::Command),
    /// Install and list the interpreters and stock libraries that actions use
    #[command(subcommand)]
    Runtimes(server::runtimes::Command),
    /// List, install and remove the compilers and interpreters with which a node builds
    #[command(subcommand)]
    Toolchain(toolchains::Command),
    /// List, pull and remove the OCI images that a node has cached
    #[command(subcommand)]
    Image(images::Command),
    /// Check this machine and print each problem with its fix
    Doctor(server::Doctor),
    /// Print a completion script for bash, zsh, fish or PowerShell
    Completions(shell::Completions),
    /// Write the manual pages to a directory
    Man(shell::Manual),
    /// Print the JSON Schema of a manifest or of a node's configuration
    Schema(schema::Arguments),
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The request was rejected.
    #[error("{0}")]
    Refused(String),
    /// The node is unreachable.
    #[error("{0}")]
    NoNode(String),
    #[error("{}", error_chain(.0))]
    Failed(#[from] anyhow::Error),
    /// The arguments parse but are invalid.
    #[error("{0}")]
    Usage(String),
    /// The node was removed from the cluster, so restarting it will not help.
    #[error("{0}")]
    Removed(String),
}

/// Formats the error and its causes on one line, skipping causes that the message already includes.
fn error_chain(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    text
}

impl CliError {
    /// For a check or a question that the API client shares with these commands.
    fn refused(error: impl ToString) -> Self {
        Self::Refused(whisp_client::output::advice(error.to_string()))
    }

    /// Prints the error and returns its exit code.
    pub fn report(&self) -> u8 {
        eprintln!("{}", self.line());
        self.exit_code()
    }

    /// The text that [`Self::report`] prints.
    pub fn line(&self) -> String {
        format!("whisp: {self}")
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(_) | Self::Failed(_) => 1,
            Self::Usage(_) => 2,
            Self::NoNode(_) => 3,
            Self::Removed(_) => 4,
        }
    }
}

/// Runs the command that `arguments` (with the program's name) ask for.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    platform::with_main_stack(|| parse_and_run(arguments))
}

fn parse_and_run(arguments: Vec<OsString>) -> ExitCode {
    let is_invoked_as = |name: &str| arguments.first().is_some_and(|program| platform::is_invoked_as(program, name));
    let is_wskdeploy = is_invoked_as("wskdeploy");
    let name = if is_wskdeploy || is_invoked_as("wsk") { "wsk" } else { "whisp" };
    let root = grammar(name);
    if arguments.get(1).is_some_and(|word| word == name_completion::COMMAND) {
        return print_help(&name_completion::complete(root, &arguments[2..]).join("\n"));
    }
    let wsk::CommandLine { arguments, noun, is_project } =
        if is_wskdeploy { wskdeploy::normalize(&root, &arguments) } else { wsk::normalize(&root, arguments) };
    let words = arguments.get(1..).unwrap_or_default();
    if is_project && words.iter().all(|word| word == "-h" || word == "--help") {
        let program = if is_wskdeploy { "wskdeploy".to_owned() } else { format!("{name} project") };
        return print_help(&wskdeploy::help(&root, program));
    }
    let refusal = if server::installed().is_none() { client_only::refusal(words) } else { None };
    let parsed = lenient::parse::<Parsed>(root, &arguments);
    let is_help = parsed.as_ref().is_err_and(|error| !error.use_stderr());
    if let Some(refusal) = refusal.filter(|_| !is_help) {
        return refusal.report().into();
    }
    let mut parsed = match parsed {
        Ok(parsed) => parsed,
        Err(mut error) => {
            if error.kind() == ErrorKind::InvalidSubcommand {
                verbs::suggest(&mut error, &grammar(name), words);
            }
            if error.kind() == ErrorKind::UnknownArgument {
                context_flag::suggest(&mut error, words);
            }
            let is_wsk = noun.map_or(name == "wsk", |noun| whisp_client::Command::has_subcommand(&noun));
            if is_wsk && error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
                return print_help(&error.to_string());
            }
            // --help goes to stdout with exit code 0, usage errors to stderr. A closed pipe is ignored.
            let _ = error.print();
            return ExitCode::from(if is_wsk && error.use_stderr() { 1 } else { error.exit_code() as u8 });
        }
    };
    if name == "whisp" {
        whisp_client::commands::explain::install();
    }
    if let Some((stage, connection)) = parsed.stage.take() {
        let selected = match whisp_project::select_stage_context(&stage, &connection) {
            Ok(selected) => selected,
            Err(error) => {
                error.report();
                return error.exit_code().into();
            }
        };
        // Each command has its own `Connection`, which only the parser can reach.
        let root = context_flag::preselect(grammar(name), &selected);
        parsed = lenient::parse::<Parsed>(root, &arguments).expect("a default keeps a command line valid");
    }
    let Parsed { cli, namespace, .. } = parsed;
    if let Some(Err(error)) = namespace.map(|expected| expected.check()) {
        error.report();
        return error.exit_code().into();
    }
    let done = match cli.command {
        Command::Project(command) => {
            let local_node = server::installed().map(|server| server.dev_node());
            let Err(error) = command.run(local_node) else { return ExitCode::SUCCESS };
            error.report();
            return error.exit_code().into();
        }
        Command::App(command) => {
            let Err(error) = command.run() else { return ExitCode::SUCCESS };
            error.report();
            return error.exit_code().into();
        }
        Command::Schedule(command) => return exit_as_client(command.run()),
        Command::Notify(command) => return exit_as_client(command.run()),
        Command::Secret(command) => return exit_as_client(command.run()),
        Command::Key(command) => return exit_as_client(whisp_client::commands::key::run(*command)),
        Command::State(command) => return exit_as_client(whisp_client::commands::state::run(*command)),
        Command::Map(command) => return exit_as_client(whisp_client::commands::map::run(*command)),
        Command::Lookup(arguments) => return exit_as_client(arguments.run()),
        Command::Stats(arguments) => return exit_as_client(arguments.run()),
        Command::Login(command) => return exit_as_client(command.run()),
        Command::Logout(connection) => return exit_as_client(whisp_client::commands::login::logout(&connection)),
        Command::Context(command) => return exit_as_client(whisp_client::commands::context::run(*command)),
        Command::Whoami(connection) => return exit_as_client(whisp_client::commands::whoami::run(&connection)),
        Command::Audit(command) => return exit_as_client(command.run()),
        Command::Client(command) => return exit_as_client(command.run()),
        Command::Start(flags) => ServerCommand::Start(flags).run(),
        Command::Setup(arguments) => setup::run(arguments),
        Command::Status(target) => status::run(&target),
        Command::User(command) => user::run(command),
        Command::Limits(command) => limits::run(command),
        Command::Usage(arguments) => usage::run(arguments),
        Command::Domain(command) => domains::run(command),
        Command::Node(command) => nodes::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Token(arguments) => token::run(arguments),
        Command::AdminToken(command) => admin_token::run(command),
        Command::Tls(command) => tls::run(command),
        Command::Runtimes(command) => ServerCommand::Runtimes(command).run(),
        Command::Toolchain(command) => toolchains::run(command),
        Command::Image(command) => images::run(command),
        Command::Doctor(arguments) => ServerCommand::Doctor(arguments).run(),
        Command::Completions(command) => command.run(grammar(name)),
        Command::Man(command) => command.run(grammar(name)),
        Command::Schema(arguments) => schema::run(&arguments),
    };
    done.map_or_else(|error| error.report(), |()| 0).into()
}

fn exit_as_client(outcome: Result<(), whisp_client::Error>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    error.report();
    error.exit_code().into()
}

/// A command without a verb succeeds, as in `wsk`.
fn print_help(text: &str) -> ExitCode {
    print_text(text.trim_end()).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Prints `lines`, or `json` with `--json`. A broken pipe (`| head`) is not an error.
pub fn print(target: &Target, lines: &str, json: &impl serde::Serialize) -> Result<(), CliError> {
    let text = if target.json {
        serde_json::to_string_pretty(json).map_err(|error| CliError::Failed(error.into()))?
    } else {
        lines.trim_end().to_owned()
    };
    print_text(&text)
}

pub fn print_text(text: &str) -> Result<(), CliError> {
    if text.is_empty() {
        return Ok(());
    }
    use std::io::Write;
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(CliError::Failed(error.into())),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grammar_is_sound() {
        grammar("whisp").debug_assert();
    }

    #[test]
    fn the_help_begins_with_what_whisp_is() {
        let help = grammar("whisp").render_help().to_string();
        assert!(help.starts_with("A clustered serverless platform that speaks OpenWhisk\n"), "{help}");
    }

    #[test]
    fn every_command_has_its_aliases_except_as_wsk() {
        fn check(command: &clap::Command) {
            let takes = |flag| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
            assert_eq!(takes("context"), takes("stage"), "{}", command.get_name());
            for flag in command.get_arguments().filter(|argument| argument.get_long().is_some()) {
                let mut names = flag.get_long().into_iter().chain(flag.get_all_aliases().unwrap_or_default());
                assert!(names.any(|name| !name.contains(|c: char| c.is_uppercase() || c == '_')), "{}", flag.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&grammar("whisp"));
        for line in ["- limits set a --max-action-memory 1", "- logs --stage live"] {
            let parses = ["whisp", "wsk"].map(|name| grammar(name).try_get_matches_from(line.split(' ')).is_ok());
            assert_eq!(parses, [true, false], "{line}");
        }
    }

    /// Help is for people: every command and every argument that is shown says what it is.
    #[test]
    fn everything_has_a_help_text() {
        fn check(command: &clap::Command) {
            assert!(command.get_about().is_some(), "{} has no help", command.get_name());
            for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
                assert!(argument.get_help().is_some(), "{} {} has no help", command.get_name(), argument.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
