//! Every flag is also accepted in kebab case, such as `--max-action-memory` for `--maxActionMemory` of `wskadmin`.

use clap::Command;

pub(super) fn add_aliases(command: Command) -> Command {
    command.mut_subcommands(add_aliases).mut_args(|flag| match flag.get_long().and_then(kebab_case) {
        // clap keeps only static names.
        Some(alias) => flag.alias(&*alias.leak()),
        None => flag,
    })
}

/// `None` if `name` has no capitals.
fn kebab_case(name: &str) -> Option<String> {
    let letters = name.chars().flat_map(|c| [c.is_ascii_uppercase().then_some('-'), Some(c.to_ascii_lowercase())]);
    name.contains(char::is_uppercase).then(|| letters.flatten().collect())
}
