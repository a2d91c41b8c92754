//! Plots of an app's last hour, with one character per minute.

use serde_json::Value;
use whisp_client::output::{self, bold};

use crate::Error;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The label, the member of a minute, and its unit.
const PLOTS: [(&str, &str, &str); 3] =
    [("requests", "requests", "/min"), ("errors", "errors", "/min"), ("p99", "p99Ms", " ms")];

pub(super) fn print(minutes: &[Value]) -> Result<(), Error> {
    output::line("")?;
    for (label, member, unit) in PLOTS {
        let values: Vec<f64> = minutes.iter().map(|minute| minute[member].as_f64().unwrap_or(0.0)).collect();
        let peak = values.iter().copied().fold(0.0, f64::max);
        let bars: String = values.iter().map(|value| bar(*value, peak)).collect();
        output::line(&format!("{} {bars} peak {peak}{unit}", bold(&format!("{label:8}"))))?;
    }
    Ok(())
}

/// Only zero has no bar, so that a single error is visible.
fn bar(value: f64, peak: f64) -> char {
    if value <= 0.0 {
        return '·';
    }
    let height = (value / peak * BARS.len() as f64).ceil() as usize;
    BARS[height.clamp(1, BARS.len()) - 1]
}

#[cfg(test)]
mod tests {
    #[test]
    fn bars_are_relative_to_the_peak() {
        assert_eq!([0.0, 1.0, 500.0, 1000.0].map(|value| super::bar(value, 1000.0)), ['·', '▁', '▄', '█']);
    }
}
