//! Renders a saved report as SVG: warm calls beside their floor and peers, then every figure against its target.

use anyhow::ensure;

use crate::{
    canvas::{AXIS, BAR_WIDTH, BLUE, Canvas, GREY, LINE, MARGIN, VERMILION},
    report::{clients, number},
    saved::{Budget, Report, Row},
};

/// The target panel shows figures up to this factor better or worse than their target.
const MAX_FACTOR: f64 = 8.0;

/// # Errors
/// If the report has nothing to draw.
pub fn render(report: &Report) -> anyhow::Result<String> {
    let mut canvas = Canvas::new();
    warm_panel(&mut canvas, report, "Warm no-op, 1 client: p50 in µs (lower is better)", 1, |row| row.p50_us);
    warm_panel(&mut canvas, report, "Warm no-op, 32 clients: calls per second", 32, |row| row.per_second);
    target_panel(&mut canvas, report);
    ensure!(!canvas.is_empty(), "the report has neither warm calls nor targets");
    for note in [report.machine.to_string().as_str()].into_iter().chain(report.caveat()) {
        canvas.text(MARGIN, r##"fill="#555555""##, note);
        canvas.y += LINE;
    }
    Ok(canvas.finish())
}

/// A bar for each system that runs the Node.js function over TCP.
fn warm_panel(canvas: &mut Canvas, report: &Report, title: &str, count: u32, figure: fn(&Row) -> Option<f64>) {
    let is_shown = |row: &&Row| {
        let runs_javascript = row.system.contains("nodejs") || row.system.starts_with("workerd");
        row.load == clients(count) && runs_javascript && !row.system.ends_with("unix socket")
    };
    let bars: Vec<_> = report.rows("warm").filter(is_shown).filter_map(|row| Some((row, figure(row)?))).collect();
    let Some(largest) = bars.iter().map(|(_, value)| *value).reduce(f64::max) else { return };
    canvas.heading(title);
    for (row, value) in bars {
        let end = AXIS + BAR_WIDTH * value / largest;
        canvas.label(&row.system);
        canvas.bar(AXIS, end, if row.system.starts_with("whisp") { BLUE } else { GREY });
        canvas.text(end + 6.0, "", &number(value));
        canvas.y += LINE;
    }
    canvas.y += LINE;
}

/// A bar from the target to the measured figure, on a logarithmic scale on which better is always to the right.
fn target_panel(canvas: &mut Canvas, report: &Report) {
    if report.sections.iter().all(|section| section.budgets.is_empty()) {
        return;
    }
    let x = |factor: f64| AXIS + BAR_WIDTH / 2.0 * (1.0 + factor.log(MAX_FACTOR));
    canvas.heading(&format!("Each figure against its target (logarithmic; bars end at {MAX_FACTOR}×)"));
    for (factor, tick) in [(0.25, "4× worse"), (1.0, "target"), (4.0, "4× better")] {
        canvas.text(x(factor), r##"text-anchor="middle" fill="#555555""##, tick);
    }
    canvas.y += LINE;
    for section in &report.sections {
        for budget in &section.budgets {
            canvas.label(&format!("{}: {}", section.name, budget.what));
            for factor in [0.25, 0.5, 2.0, 4.0] {
                canvas.gridline(x(factor), "#e4e4e4");
            }
            canvas.bar(x(1.0), x(factor_over_target(budget)), if budget.met { BLUE } else { VERMILION });
            canvas.gridline(x(1.0), "#222222");
            let unit = if budget.unit == "x" { "×".to_owned() } else { format!(" {}", budget.unit) };
            let (measured, sign) = (budget.measured.unwrap_or(f64::NAN), if budget.at_least { '≥' } else { '≤' });
            let figures = format!("{}{unit} (target {sign} {})", number(measured), number(budget.limit));
            canvas.text(AXIS + BAR_WIDTH + 6.0, "", &figures);
            canvas.y += LINE;
        }
    }
    canvas.y += LINE;
}

/// How many times better than its target a figure is, within the range of the panel.
fn factor_over_target(budget: &Budget) -> f64 {
    let Some(measured) = budget.measured else { return 1.0 };
    let ratio = measured.max(0.0) / budget.limit;
    (if budget.at_least { ratio } else { ratio.recip() }).clamp(MAX_FACTOR.recip(), MAX_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{machine::Machine, report};

    fn saved(budgets: Vec<report::Budget>) -> anyhow::Result<Report> {
        let sections = vec![report::Section { budgets, ..report::Section::new("cold", "") }];
        let machine = Machine::look(std::path::Path::new("/"))?;
        let report = report::Report { machine, quick: true, sections, seconds: 1.0 };
        Ok(serde_json::from_str(&serde_json::to_string(&report)?)?)
    }

    #[test]
    fn better_is_to_the_right_for_upper_and_lower_limits() -> anyhow::Result<()> {
        let report = saved(vec![
            report::Budget::at_most("", 1.0, 2.0, "x"),
            report::Budget::at_least("", 1.0, 2.0, "x"),
            report::Budget::at_most("", -3.0, 2.0, "x"),
            report::Budget::at_most("", f64::NAN, 2.0, "x"),
        ])?;
        let factors: Vec<f64> = report.sections[0].budgets.iter().map(factor_over_target).collect();
        assert_eq!(factors, [2.0, 0.5, MAX_FACTOR, 1.0]);
        Ok(())
    }

    #[test]
    fn a_plot_escapes_text_and_marks_a_quick_run() -> anyhow::Result<()> {
        let svg = render(&saved(vec![report::Budget::at_most("a < b & c", 3.0, 1.5, "x")])?)?;
        for expected in ["cold: a &lt; b &amp; c", "3.00× (target ≤ 1.50)", VERMILION, "--quick"] {
            assert!(svg.contains(expected), "{expected} is not in {svg}");
        }
        assert!(render(&saved(Vec::new())?).is_err());
        Ok(())
    }
}
