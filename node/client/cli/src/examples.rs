//! Examples for the help and the manual pages of the commands that do not bring their own.

use clap::Command;

/// Each belongs to the command that it begins with.
const EXAMPLES: &[&str] = &[
    "init hello",
    "init hello --template python",
    "dev",
    "dev --remote alice",
    "deploy",
    "deploy --dry-run",
    "deploy --project ./shop --prune",
    "rollback",
    "rollback --dry-run",
    "undeploy --dry-run",
    "export ./backup",
    "app list --json",
    "app get shop",
    "app logs shop --follow",
    "app logs shop --since 1h --search timeout",
    "app versions shop",
    "app rollback shop",
    "app rollback shop 0.0.3",
    "app restart shop",
    "app delete shop --release-hosts",
    "app host add shop www.example.com",
    "secret import .env",
    "secret delete DB_PASSWORD",
    "state get visits",
    "state put session.42 open --ttl 30m",
    "state list session.",
    "key create ci --role deployer --expires-in 90d",
    "key revoke ci",
    "login --apihost https://fn.example.com",
    "action update hello hello.js",
    "action update hello --timeout 30s --memory 512MB",
    "action get hello --url",
    "action get hello --save",
    "action list",
    "action list /whisk.system/utils",
    "action history hello --since 1d",
    "action rollback hello",
    "action rollback hello 0.0.3",
    "action delete mail/send",
    "activation list hello",
    "activation list --errors --since 2h",
    "activation list --min-duration 2s",
    "activation get --last --summary",
    "activation logs --last",
    "activation result --last",
    "activation delayed remind",
    "activation delete hello --older-than 2h",
    "logs hello --follow",
    "logs --since 1h --search timeout",
    "logs --source apps --since 2h --until 1h",
    "lookup ryeU3kQv0PzXb8LmT1cWd7HsNa5GfJ2o",
    "lookup 01a33c5e9f107b2c8d41e07a5c3f9b62 --wait",
    "stats --since 24h",
    "stats hello --since 3h --upto 2h",
    "package create mail --param sender shop@example.com",
    "package update mail --param-file mail.json",
    "package bind /whisk.system/utils tools",
    "package get /whisk.system/alarms --summary",
    "package list /whisk.system",
    "trigger update hourly --param cron '30 * * * *'",
    "trigger fire signup --param name Ada",
    "trigger get hourly",
    "trigger list --name-sort",
    "rule create welcome signup mail/send",
    "rule disable welcome",
    "rule list --name-sort",
    "map start resize images.jsonl --param width 200",
    "map results 01a33c5e9f107b2c8d41e07a5c3f9b62 --follow",
    "map rerun 01a33c5e9f107b2c8d41e07a5c3f9b62 --retries 3",
    "dlq list --action charge --since 2h --search cus_acme",
    "dlq redrive --all",
    "api create /library /books get books",
    "api create --config-file library.yaml",
    "api list /library",
    "property get",
    "property get --auth --output raw",
    "start --dev",
    "start --data-dir ./data --memory 4GB",
    "setup --example",
    "status",
    "status --url https://fn.example.com --token-file admin.token",
    "user create alice",
    "user delete-records alice hello --older-than 2h",
    "limits set alice --maxActionMemory 512MB --maxActionTimeout 2m",
    "node drain node-2 --wait --timeout 10m",
    "cluster backup whisp.backup",
    "token --join-command",
];

pub(super) fn add(mut root: Command) -> Command {
    for example in EXAMPLES {
        append(&mut root, example, example);
    }
    root
}

/// Adds `example` to the subcommand that `words`, its remainder, lead to.
fn append(command: &mut Command, words: &str, example: &str) {
    let (word, rest) = words.split_once(' ').unwrap_or((words, ""));
    if let Some(subcommand) = command.find_subcommand_mut(word) {
        return append(subcommand, rest, example);
    }
    let earlier = match command.get_after_help().map(ToString::to_string) {
        Some(text) if text.contains("Example") => text,
        Some(text) => format!("{text}\n\nExamples:"),
        None => "Examples:".to_owned(),
    };
    *command = std::mem::take(command).after_help(format!("{earlier}\n  whisp {example}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn examples(command: &Command) -> Vec<String> {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let own = text.lines().filter(|line| line.starts_with("  whisp ")).map(|line| line.trim().to_owned());
        own.chain(command.get_subcommands().flat_map(examples)).collect()
    }

    /// The arguments up to a redirection or a comment.
    fn words(line: &str) -> Vec<&str> {
        let command = line.split("  ").next().unwrap();
        let parts = command.split(['\'', '"']).enumerate();
        let words =
            parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
        words.take_while(|word| !word.starts_with(['<', '>', '|', '#'])).collect()
    }

    #[test]
    fn every_example_parses() {
        let mut root = crate::grammar("whisp");
        let lines = examples(&root);
        assert!(lines.len() > EXAMPLES.len());
        // Only the server has the flags of `start`.
        for line in lines.iter().filter(|line| !line.starts_with("whisp start")) {
            if let Err(error) = root.try_get_matches_from_mut(words(line)) {
                panic!("{line}: {error}");
            }
        }
    }
}
