//! What became of the event in a trigger's record. Scripts parse stdout, so only a terminal gets it there.

use protocol::rule_log;

use super::record::Activation;
use crate::{Client, commands::table::is_interactive, output};

/// One sentence for each active rule that has dropped the event. Any other activation has none.
pub(crate) fn refusals(activation: &Activation) -> Vec<String> {
    let lines = rule_log::refusals(rule_lines(activation));
    lines.map(|line| output::clean(&line.explain(&activation.name)).into_owned()).collect()
}

/// Warns of the rules that have dropped the event of the new fire `id`, if a person is watching.
pub(crate) fn warn_of_refusals(client: &Client, id: &str) {
    // The fire has succeeded, and its record is missing if the host does not store it.
    if is_interactive()
        && let Ok(fire) = Activation::fetch(client, id)
    {
        refusals(&fire).iter().for_each(output::warning);
    }
}

/// Tells a person why rules have dropped the event, and how to find the activations of the others.
pub(super) fn explain(activation: &Activation) {
    if !is_interactive() {
        return;
    }
    refusals(activation).iter().for_each(output::warning);
    if rule_log::read(rule_lines(activation)).any(|line| line.activation_id.is_some()) {
        let id = output::clean(&activation.activation_id);
        output::stderr_line(&format!("To list what this fire has run, use `whisp activation list --cause {id}`."));
    }
}

fn rule_lines(activation: &Activation) -> &[String] {
    if activation.end == 0 { &activation.logs } else { &[] }
}
