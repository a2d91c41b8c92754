//! The top-level help. clap lists all subcommands under one heading, so this builds the list in groups.

use clap::Command;

use crate::server;

const GET_STARTED: &str = "  whisp init hello && cd hello    Create a project
  whisp dev                       Run it on a temporary node, and redeploy on every save
  whisp app deploy NAME           Deploy the web project in this folder, and print its URL

  whisp start                     Run a node that keeps its data (the package does this for you)
  whisp setup --example           Create a user, save its key and deploy an action (package: use sudo)
  whisp action invoke greet -r    Call the action";

const GET_STARTED_AS_CLIENT: &str = "  whisp property set --apihost URL --auth KEY    Choose a host
  whisp init hello && cd hello                   Create a project
  whisp dev --remote NAMESPACE                   Deploy it to that host on every save
  whisp app deploy NAME                          Deploy the web project in this folder

  This program is only the client. Admin commands need --url, and running a node needs the
  Whisp server for Linux.";

const GET_STARTED_AS_WSK: &str = "  wsk property set --apihost URL --auth KEY    Choose a host
  wsk action create hello hello.js             Deploy an action
  wsk action invoke hello -r                   Call it";

pub(super) const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 refused or failed, 2 usage error, 3 node unreachable, 4 node removed.
The commands for a namespace exit as wsk does: 1 for a usage error, and the HTTP status minus 256
for most refusals, such as 148 for 404.";

/// Headings, with the subcommands under each.
const CLIENT_GROUPS: [(&str, &[&str]); 2] = [
    (
        "Develop a project",
        &["init", "dev", "deploy", "rollback", "undeploy", "export", "app", "schedule", "secret", "notify", "state"],
    ),
    (
        "Work with a namespace (compatible with wsk)",
        &[
            "action",
            "activation",
            "map",
            "logs",
            "lookup",
            "stats",
            "package",
            "trigger",
            "rule",
            "dlq",
            "api",
            "list",
            "namespace",
            "login",
            "logout",
            "whoami",
            "context",
            "key",
            "audit",
            "property",
        ],
    ),
];
const SERVER_GROUPS: [(&str, &[&str]); 2] = [
    ("Run a node", &["start", "setup", "status", "doctor", "runtimes", "toolchain", "image"]),
    ("Administer a cluster", &["user", "limits", "usage", "domain", "node", "token", "cluster", "admin-token", "tls"]),
];
const SHELL_GROUP: (&str, &[&str]) = ("Set up your shell and editor", &["completions", "man", "schema"]);

/// The first commands for a new user of this program.
pub(super) fn get_started() -> &'static str {
    if server::installed().is_some() { GET_STARTED } else { GET_STARTED_AS_CLIENT }
}

/// Gives `root` its grouped help. Under the name `wsk`, the server's commands still work but are not listed.
pub(super) fn apply(root: Command) -> Command {
    let is_wsk = root.get_name() == "wsk";
    let is_server = |command: &Command| SERVER_GROUPS.iter().any(|(_, names)| names.contains(&command.get_name()));
    let root = root.mut_subcommands(|command| if is_wsk && is_server(&command) { command.hide(true) } else { command });

    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let start = if is_wsk { GET_STARTED_AS_WSK } else { get_started() };
    let mut text = format!("{{about}}\n\n{header}Get started:{header:#}\n{start}\n\n{{usage-heading}} {{usage}}\n");
    for (heading, names) in CLIENT_GROUPS.into_iter().chain(SERVER_GROUPS).chain([SHELL_GROUP]) {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name));
        let line = |command: &Command| {
            let (name, about) = (command.get_name(), command.get_about().cloned().unwrap_or_default());
            format!("  {literal}{name:<13}{literal:#}{about}\n")
        };
        let lines: String = commands.filter(|command| !command.is_hide_set()).map(line).collect();
        if !lines.is_empty() {
            text += &format!("\n{header}{heading}:{header:#}\n{lines}");
        }
    }
    let name = root.get_name();
    text +=
        &format!("\n{header}Options:{header:#}\n{{options}}\n\nRun `{name} help COMMAND` for details.\n{EXIT_CODES}");
    root.help_template(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = crate::grammar("whisp");
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<_> = visible.map(Command::get_name).collect();
        let groups = CLIENT_GROUPS.into_iter().chain(SERVER_GROUPS).chain([SHELL_GROUP]);
        let mut grouped: Vec<_> = groups.flat_map(|(_, names)| names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
    }
}
