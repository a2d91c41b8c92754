//! Generates `docs/reference/commands.md` from the server's grammar.

use clap::{Arg, Command};
use whisp_testkit::generated::{check_page, code_list, markdown, table};

/// The headings of the flags that many commands share, each with a command that has no others.
const SHARED_FLAGS: [(&str, &str); 2] = [("Connection flags", "whoami"), ("Admin flags", "status")];
/// Later commands refer to a command with this many flags instead of repeating them.
const MANY_FLAGS: usize = 8;

/// An argument's syntax and its description.
type Row = [String; 2];

#[derive(Default)]
struct Page {
    text: String,
    /// The sets of flags that are on the page already, each with a link to it.
    listed: Vec<(String, Vec<Row>)>,
}

#[test]
fn the_commands_page_is_current() {
    whisp_cli::server::install(&super::LocalServer);
    let mut root = whisp_cli::grammar("whisp").disable_help_subcommand(true);
    root.build();

    let mut page = Page::default();
    page.add_index(&root);
    for (heading, name) in SHARED_FLAGS {
        page.add_shared_flags(heading, flags(root.find_subcommand(name).unwrap()));
    }
    subcommands(&root).for_each(|command| page.add_command(command, "##"));
    check_page("docs/reference/commands.md", "the commands' help texts", &page.text);
}

impl Page {
    fn add_index(&mut self, parent: &Command) {
        let row = |command: &Command| {
            let link = format!("[`{}`]({})", command.get_name(), anchor(command.get_bin_name().unwrap()));
            [link, markdown(&command.get_about().unwrap().to_string())]
        };
        self.text += &table(["Command", "Purpose"], subcommands(parent).map(row));
    }

    fn add_shared_flags(&mut self, heading: &str, flags: Vec<Row>) {
        self.add_paragraph(&format!("## {heading}"));
        self.text += &table(["Flag", "Meaning"], flags.clone());
        self.listed.push((format!("the [{}]({})", heading.to_lowercase(), anchor(heading)), flags));
    }

    fn add_command(&mut self, command: &Command, level: &str) {
        self.add_paragraph(&format!("{level} {}", command.get_bin_name().unwrap()));
        let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
        about.split("\n\n").for_each(|paragraph| self.add_paragraph(&sentence(paragraph)));
        if !command.is_subcommand_required_set() {
            self.add_usage(command);
            self.add_arguments(command);
        }
        if let Some(notes) = command.get_after_help() {
            self.add_paragraph(&format!("```text\n{}\n```", notes.to_string().trim_end()));
        }
        subcommands(command).for_each(|command| self.add_command(command, "###"));
    }

    fn add_usage(&mut self, command: &Command) {
        let usage = command.clone().render_usage().to_string();
        let forms: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        self.add_paragraph(&format!("```text\n{}\n```", forms.join("\n")));
    }

    fn add_arguments(&mut self, command: &Command) {
        let mut own = flags(command);
        let mut links = Vec::new();
        for (link, shared) in &self.listed {
            if shared.iter().all(|flag| own.contains(flag)) {
                own.retain(|flag| !shared.contains(flag));
                links.push(link.clone());
            }
        }
        let positionals = command.get_positionals().filter(|argument| !argument.is_hide_set());
        self.text += &table(["Argument", "Meaning"], positionals.map(row).chain(own.clone()));
        if !links.is_empty() {
            self.add_paragraph(&format!("It takes {}.", links.join(" and ")));
        }
        if own.len() >= MANY_FLAGS {
            let name = command.get_bin_name().unwrap();
            self.listed.push((format!("the flags of [`{name}`]({})", anchor(name)), own));
        }
    }

    fn add_paragraph(&mut self, text: &str) {
        self.text.extend([text, "\n\n"]);
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn flags(command: &Command) -> Vec<Row> {
    let is_built_in = |flag: &Arg| matches!(flag.get_action(), clap::ArgAction::Help | clap::ArgAction::Version);
    let is_listed = |flag: &&Arg| !flag.is_positional() && !flag.is_hide_set() && !is_built_in(flag);
    command.get_arguments().filter(is_listed).map(row).collect()
}

fn row(argument: &Arg) -> Row {
    let short = argument.get_long().and(argument.get_short()).map(|short| format!("-{short}"));
    let syntax = code_list(short.into_iter().chain([argument.to_string()]));

    let help = argument.get_long_help().or(argument.get_help()).unwrap().to_string();
    let mut sentences = match help.strip_suffix(']').and_then(|help| help.split_once(" [default")) {
        Some((meaning, default)) if !default.contains(']') => {
            vec![sentence(meaning), sentence(&format!("Default{default}"))]
        }
        _ => vec![sentence(&help)],
    };
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let visible = values.iter().filter(|value| !value.is_hide_set());
        sentences.extend(labelled("Values", visible.map(clap::builder::PossibleValue::get_name)));
        sentences.extend(labelled("Default", argument.get_default_values().iter().map(|it| it.to_string_lossy())));
    }
    sentences.extend(labelled("Variable", argument.get_env().map(|name| name.to_string_lossy())));
    [syntax, sentences.join(" ")]
}

fn labelled(label: &str, values: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
    let list = code_list(values);
    (!list.is_empty()).then(|| format!("{label}: {list}."))
}

fn sentence(text: &str) -> String {
    markdown(text.trim_end_matches('.')) + "."
}

fn anchor(heading: &str) -> String {
    format!("#{}", heading.to_lowercase().replace(' ', "-"))
}
