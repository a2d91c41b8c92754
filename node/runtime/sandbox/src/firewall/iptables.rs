//! A node's rules in iptables: chains named `NODE-*`, with jumps to them at the top of the built-in chains.

use std::io;

use super::rules::{Chain, Match, Stage, Verdict};
use crate::network::run;

/// Whether `iptables` is the legacy implementation, whose changes nftables does not report.
pub(super) fn is_legacy() -> io::Result<bool> {
    Ok(!run("iptables", &["--version"], None)?.contains("nf_tables"))
}

/// Whether the rules of the node `name` are all loaded.
pub(super) fn is_complete(name: &str, chains: &[Chain]) -> io::Result<bool> {
    // Rules are counted because each version of `iptables-save` spells them differently.
    let (member, jump) = (format!("-A {name}-"), format!(" -j {name}-"));
    let saved = run("iptables-save", &[], None)?;
    let found = saved.lines().filter(|line| line.starts_with(&member) || line.contains(&jump)).count();
    // A table that also has native nftables rules is not listed, so its rules cannot be checked.
    let is_listed = |chain: &&Chain| !saved.contains(&format!("Table `{}' is incompatible", place(chain.stage).0));
    Ok(found == chains.iter().filter(is_listed).map(|chain| chain.rules.len() + 1).sum::<usize>())
}

/// Replaces the rules of the node `name`.
pub(super) fn install(name: &str, chains: &[Chain]) -> io::Result<()> {
    // If the old rules cannot be listed, declaring the chains empties them, and a second jump is harmless.
    let _ = remove(name);
    restore(&installation(name, chains))
}

pub(super) fn remove(name: &str) -> io::Result<()> {
    restore(&removal(name, &run("iptables-save", &[], None)?))
}

/// Applies all changes in one batch, because each takes the kernel about 20 ms.
fn restore(changes: &str) -> io::Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    run("iptables-restore", &["-w", "10", "--noflush"], Some(changes)).map(drop)
}

/// Input for `iptables-restore` that adds `chains`.
fn installation(node: &str, chains: &[Chain]) -> String {
    let mut text = String::new();
    // Denials come first, so that a failure cannot leave only the rules that admit traffic.
    for table in ["mangle", "nat", "filter"] {
        let (mut declarations, mut rules) = (String::new(), String::new());
        for chain in chains.iter().filter(|chain| place(chain.stage).0 == table) {
            let name = format!("{node}-{}", chain.name);
            declarations += &format!(":{name} - [0:0]\n");
            for rule in &chain.rules {
                let matches: String = rule.matches.iter().map(|test| options(test) + " ").collect();
                let target = match rule.verdict {
                    Verdict::Accept if table == "filter" => "ACCEPT",
                    Verdict::Accept => "RETURN",
                    Verdict::Drop | Verdict::Reject => "DROP",
                    Verdict::Masquerade => "MASQUERADE",
                };
                rules += &format!("-A {name} {matches}-j {target}\n");
            }
            rules += &format!("-I {} 1 {} -j {name}\n", place(chain.stage).1, options(&chain.scope));
        }
        if !declarations.is_empty() {
            text += &format!("*{table}\n{declarations}{rules}COMMIT\n");
        }
    }
    text
}

/// The table and built-in chain of a stage.
fn place(stage: Stage) -> (&'static str, &'static str) {
    match stage {
        Stage::Prerouting => ("mangle", "PREROUTING"),
        Stage::Input => ("mangle", "INPUT"),
        Stage::Forward => ("mangle", "FORWARD"),
        Stage::Output => ("mangle", "OUTPUT"),
        Stage::Nat => ("nat", "POSTROUTING"),
        Stage::AdmitInput => ("filter", "INPUT"),
        Stage::AdmitForward => ("filter", "FORWARD"),
    }
}

fn options(test: &Match) -> String {
    match test {
        Match::In(interfaces) => format!("-i {}", interfaces.pattern('+')),
        Match::Out(interfaces) => format!("-o {}", interfaces.pattern('+')),
        Match::From(network) => format!("-s {network}"),
        Match::NotFrom(network) => format!("! -s {network}"),
        Match::To(network) => format!("-d {network}"),
        Match::ToHost => "-m addrtype --dst-type LOCAL".to_owned(),
        Match::TcpPort(port) => format!("-p tcp -m tcp --dport {port}"),
        Match::UdpPort(port) => format!("-p udp -m udp --dport {port}"),
        Match::Established => "-m conntrack --ctstate RELATED,ESTABLISHED".to_owned(),
    }
}

/// Input for `iptables-restore` that removes the chains of the node `name` and the jumps to them. `saved` is the output
/// of `iptables-save`.
fn removal(name: &str, saved: &str) -> String {
    let (ours, jump) = (format!("{name}-"), format!(" -j {name}-"));
    let of_table = |table: &str| {
        let head = table.lines().find(|line| line.starts_with('*'))?;
        let rules = table.lines().filter_map(|line| line.strip_prefix("-A "));
        let jumps = rules.filter(|rule| rule.contains(&jump)).map(|rule| format!("-D {rule}\n"));
        let chains = table.lines().filter_map(|line| line.strip_prefix(':')?.split(' ').next());
        let chains = chains.filter(|chain| chain.starts_with(&ours)).map(|chain| format!("-F {chain}\n-X {chain}\n"));
        let steps: String = jumps.chain(chains).collect();
        (!steps.is_empty()).then(|| format!("{head}\n{steps}COMMIT\n"))
    };
    saved.split("\nCOMMIT\n").filter_map(of_table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_this_node_are_removed() {
        let saved = "# Generated\n*nat\n:DOCKER - [0:0]\n-A PREROUTING -j DOCKER\nCOMMIT\n\
                     *filter\n:INPUT ACCEPT [0:0]\n:wabc-IN - [0:0]\n:wabcd-IN - [0:0]\n\
                     -A INPUT -i wabcv+ -j wabc-IN\n-A INPUT -i wabcdv+ -j wabcd-IN\n-A wabc-IN -j DROP\nCOMMIT\n";
        assert_eq!(removal("wabc", saved), "*filter\n-D INPUT -i wabcv+ -j wabc-IN\n-F wabc-IN\n-X wabc-IN\nCOMMIT\n");
        assert_eq!(removal("wxyz", saved), "");
    }
}
