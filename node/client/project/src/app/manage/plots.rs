//! Plots of an app's last hour, with one character per minute.

use whisp_client::output::{self, bold};
use whisp_public_api::bodies::apps::AppMinuteStats;

use crate::Error;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
pub(super) fn print(minutes: &[AppMinuteStats]) -> Result<(), Error> {
    output::line("")?;
    let series = |value: fn(&AppMinuteStats) -> f64| -> Vec<f64> { minutes.iter().map(value).collect() };
    let plots = [
        ("requests", series(|minute| minute.requests as f64), "/min"),
        ("errors", series(|minute| minute.errors as f64), "/min"),
        ("p99", series(|minute| minute.p99_ms.unwrap_or(0.0)), " ms"),
    ];
    for (label, values, unit) in plots {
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
