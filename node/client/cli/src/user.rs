//! `whisp user`: mirrors the commands and output of OpenWhisk's `wskadmin user`.

mod delete;
mod delete_records;
mod purge;

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use whisp_admin_api::{
    BlockUser, CreatedUser, Credentials, Departed, GetUser, IdentityEntry, ListUsers, NamespaceCredentials, NewUser,
    RotateKey, Whois,
};

use super::{CliError, Target, client, print};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a subject, or add a namespace to an existing one, and print the key
    Create {
        /// Name of the user or service, at least 5 characters
        subject: String,
        /// Key to use, instead of a new random one
        #[arg(short = 'u', long = "auth", value_name = "UUID:KEY", value_parser = Credentials::parse)]
        credentials: Option<Credentials>,
        /// Namespace to create or join [default: the subject's name]
        #[arg(short, long, value_name = "NAMESPACE")]
        namespace: Option<String>,
        /// Replace the key of an existing namespace
        #[arg(short, long)]
        revoke: bool,
        /// Give the user what deleted users have left in the namespace, including its secrets and records
        #[arg(long)]
        inherit: bool,
        /// Only print a new key; create nothing
        #[arg(short, long, conflicts_with_all = ["revoke", "inherit", "silent"])]
        generate: bool,
        /// Do not print the key
        #[arg(short, long)]
        silent: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Print the key of a subject
    Get {
        /// The subject
        subject: String,
        /// Namespace whose key to print [default: the subject's name]
        #[arg(short, long, value_name = "NAMESPACE")]
        namespace: Option<String>,
        /// Print all namespaces of the subject
        #[arg(short, long, conflicts_with = "namespace")]
        all: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Replace the secret part of a key and print the new key; feeds and queued activations continue
    Rotate {
        /// The subject
        subject: String,
        /// Namespace whose key to replace [default: the subject's name]
        #[arg(short, long, value_name = "NAMESPACE")]
        namespace: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Print the subject and namespace that a key belongs to
    Whois {
        /// The key
        #[arg(value_name = "UUID:KEY", value_parser = Credentials::parse)]
        credentials: Credentials,
        #[command(flatten)]
        target: Target,
    },
    /// List the keys and subjects with access to a namespace
    List {
        /// The namespace
        namespace: String,
        /// Print at most N entries [default: 1]
        #[arg(short, long, value_name = "N")]
        pick: Option<usize>,
        /// Print all entries
        #[arg(short, long, conflicts_with = "pick")]
        all: bool,
        /// Print keys without subjects
        #[arg(short, long)]
        key: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Delete a subject or one of its namespaces; entities are kept until `whisp user purge`
    Delete(delete::Delete),
    /// Remove what a namespace has left after its last user was deleted
    ///
    /// Lists what it will remove and asks for confirmation. That includes activation records, logs and usage totals.
    /// If the command is interrupted or a node is down, run it again.
    Purge(purge::Purge),
    /// Delete activation records of a namespace before they expire, which frees their disk space
    DeleteRecords(delete_records::Arguments),
    /// Block subjects: their keys are rejected until they are unblocked
    Block {
        /// The subjects
        #[arg(required = true)]
        subjects: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Unblock subjects: the same keys work again
    Unblock {
        /// The subjects
        #[arg(required = true)]
        subjects: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Create { generate: true, credentials: None, target, .. } => {
            let new = Credentials::random();
            print(&target, &new.to_string(), &json!({ "credentials": new }))
        }
        Command::Create { generate: true, .. } => {
            Err(CliError::Usage("--generate cannot be combined with --auth".to_owned()))
        }
        Command::Create { subject, credentials, namespace, revoke, inherit, silent, target, .. } => {
            let new = NewUser { subject, namespace, credentials, revoke };
            let made =
                if inherit { post_user(&target, "/users/create?inherit=true", &new)? } else { create(&target, &new)? };
            if silent { Ok(()) } else { print(&target, &made.credentials.to_string(), &made) }
        }
        Command::Get { subject, namespace, all, target } => {
            let query = GetUser { subject, namespace, all };
            let found: Vec<NamespaceCredentials> = client::post(&target, "/users/get", &query)?;
            let line = |entry: &NamespaceCredentials| {
                if all {
                    format!("{}\t{}\n", entry.namespace, entry.credentials)
                } else {
                    entry.credentials.to_string()
                }
            };
            print(&target, &found.iter().map(line).collect::<String>(), &found)
        }
        Command::Rotate { subject, namespace, target } => {
            let new: NamespaceCredentials = client::post(&target, "/users/rotate", &RotateKey { subject, namespace })?;
            print(&target, &new.credentials.to_string(), &new)
        }
        Command::Whois { credentials, target } => {
            let found: IdentityEntry = client::post(&target, "/users/whois", &Whois { credentials })?;
            print(&target, &format!("subject: {}\nnamespace: {}", found.subject, found.namespace), &found)
        }
        Command::List { namespace, pick, all, key, target } => {
            // The default is one entry; a second shows that the list is incomplete.
            let query = ListUsers { namespace, pick: (!all).then_some(pick.unwrap_or(2)) };
            let mut found: Vec<IdentityEntry> = client::post(&target, "/users/list", &query)?;
            if !all && pick.is_none() && found.len() > 1 {
                found.truncate(1);
                eprintln!("whisp: the namespace has more keys than this one; list them with --all");
            }
            let line = |entry: &IdentityEntry| {
                if key {
                    format!("{}\n", entry.credentials)
                } else {
                    format!("{}\t{}\n", entry.credentials, entry.subject)
                }
            };
            print(&target, &found.iter().map(line).collect::<String>(), &found)
        }
        Command::Delete(delete) => delete.run(),
        Command::Purge(purge) => purge.run(),
        Command::DeleteRecords(arguments) => arguments.run(),
        Command::Block { subjects, target } => block(&target, &subjects, true),
        Command::Unblock { subjects, target } => block(&target, &subjects, false),
    }
}

/// Creates a user who inherits nothing.
pub(super) fn create(target: &Target, new: &NewUser) -> Result<NamespaceCredentials, CliError> {
    post_user(target, "/users/create", new)
}

fn post_user(target: &Target, path: &str, new: &NewUser) -> Result<NamespaceCredentials, CliError> {
    let CreatedUser { user, warnings } = client::post(target, path, new)?;
    warn(&warnings);
    Ok(user)
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("whisp: warning: {warning}"));
}

/// Prints one line per subject, continuing after a failure. Fails if any subject failed.
fn block(target: &Target, subjects: &[String], blocked: bool) -> Result<(), CliError> {
    // Having no node is not the failure of one subject.
    client::wait_for_local_node(target, Duration::ZERO)?;
    let verb = if blocked { "block" } else { "unblock" };
    let mut results = Vec::new();
    let mut failure = None;
    for subject in subjects.iter().map(|subject| subject.trim()).filter(|subject| !subject.is_empty()) {
        let request = BlockUser { subject: subject.to_owned(), blocked };
        let done = client::post::<Departed>(target, "/users/block", &request);
        let error = match done {
            Ok(Departed { warnings }) => {
                warn(&warnings);
                None
            }
            Err(error @ CliError::NoNode(_)) => return Err(error),
            Err(error) => Some(error.to_string()),
        };
        let text = match &error {
            None => format!("\"{subject}\" {verb}ed successfully"),
            Some(error) => format!("Failed to {verb} \"{subject}\" ({error})"),
        };
        if error.is_some() {
            failure = Some(text.clone());
        }
        results.push((text, json!({ "subject": subject, "error": error })));
    }
    let (lines, json): (Vec<_>, Vec<_>) =
        results.into_iter().filter(|(text, _)| Some(text) != failure.as_ref() || target.json).unzip();
    print(target, &lines.join("\n"), &json)?;
    failure.map_or(Ok(()), |text| Err(CliError::Refused(text)))
}
