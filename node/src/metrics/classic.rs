//! Converts OpenMetrics text to Prometheus's classic text format, version 0.0.4.

use std::fmt::Write;

/// Converts the output of [`render`](super::render), in which each family begins with `HELP` and `TYPE`.
///
/// A counter or info family is named like its samples, info becomes a gauge, and `UNIT` and `EOF` are left out.
/// OpenWhisk's camel-case names become snake case, because `promtool check metrics` rejects them.
pub(crate) fn convert(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        let comment = |keyword| line.strip_prefix(keyword).and_then(|rest: &str| rest.split_once(' '));
        if let Some((_, description)) = comment("# HELP ") {
            help = description;
        } else if let Some((family, kind)) = comment("# TYPE ") {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                _ => ("", kind),
            };
            let name = snake_case(family) + suffix;
            // Writing to a string cannot fail.
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        } else if !line.starts_with('#') {
            let (name, rest) = line.split_at(line.find(['{', ' ']).unwrap_or(0));
            text.extend([&snake_case(name), rest, "\n"]);
        }
    }
    text
}

fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len() + 1);
    for character in name.chars() {
        if character.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(character.to_ascii_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use prometheus_client::{
        metrics::{counter::Counter, family::Family, info::Info},
        registry::Registry,
    };

    use super::*;
    use crate::metrics::{list, render};

    #[test]
    fn families_are_named_like_their_samples_and_labels_stay() {
        let mut registry = Registry::default();
        list::INFO.register(&mut registry, Info::new(vec![("node", "My {node}")]));
        let starts = Family::<Vec<(&str, &str)>, Counter>::default();
        starts.get_or_create(&vec![("kind", "nodeJs")]).inc();
        list::COLD_STARTS.register(&mut registry, starts);
        list::CPU.register(&mut registry, Counter::<u64>::default());
        let text = convert(&render(&registry).unwrap());
        let expected = [
            "# HELP whisp_info Node identity and version.",
            "# TYPE whisp_info gauge",
            r#"whisp_info{node="My {node}"} 1"#,
            "# HELP openwhisk_action_cold_starts_total Completed activations that initialized a container.",
            "# TYPE openwhisk_action_cold_starts_total counter",
            r#"openwhisk_action_cold_starts_total{kind="nodeJs"} 1"#,
            "# HELP process_cpu_seconds_total CPU time used by the process, excluding containers.",
            "# TYPE process_cpu_seconds_total counter",
            "process_cpu_seconds_total 0",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}
