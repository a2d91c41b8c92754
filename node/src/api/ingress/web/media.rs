//! `Accept` negotiation.

use actix_web::http::header::{ACCEPT, HeaderMap};

/// The media ranges of a request's `Accept` headers, separated by commas.
pub fn ranges(request: &HeaderMap) -> String {
    request.get_all(ACCEPT).filter_map(|value| value.to_str().ok()).flat_map(|value| [",", value]).skip(1).collect()
}

/// Whether a request's [`ranges`] allow `content_type`. The most specific matching range decides, and refuses
/// with `q=0`. Invalid ranges are ignored.
pub fn is_accepted(ranges: &str, content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    let kind = essence.split('/').next().unwrap_or_default();
    let mut has_ranges = false;
    // The specificity of the best match, and whether it accepts.
    let mut best = None;
    for range in ranges.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let range = parts.next().map_or("", |range| if range == "*" { "*/*" } else { range });
        let Some((range_kind, range_subtype)) = range.split_once('/') else { continue };
        has_ranges = true;
        let specificity = match (range_kind, range_subtype) {
            ("*", "*") => 0,
            (_, "*") if range_kind.eq_ignore_ascii_case(kind) => 1,
            _ if range.eq_ignore_ascii_case(essence) => 2,
            _ => continue,
        };
        let quality = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse::<f32>().ok());
        best = best.max(Some((specificity, quality.is_none_or(|quality| quality > 0.0))));
    }
    best.map_or(!has_ranges, |(_, accepts)| accepts)
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::HeaderValue;

    use super::*;

    #[test]
    fn the_most_specific_range_decides() {
        let accepts = |values: &[&'static str]| {
            let mut headers = HeaderMap::new();
            values.iter().for_each(|value| headers.append(ACCEPT, HeaderValue::from_static(value)));
            is_accepted(&ranges(&headers), "text/html; charset=UTF-8")
        };
        assert!(accepts(&[]) && accepts(&["image/png", "text/html"]));
        for value in ["", "nonsense", "*", "*/*", "TEXT/*", "a/b, text/html;level=1;q=0.1", "*/*;q=0, text/html"] {
            assert!(accepts(&[value]), "{value}");
        }
        for value in ["application/json", "text/plain", "image/*", "text/html;q=0", "*/*, text/*; q=0.0"] {
            assert!(!accepts(&[value]), "{value}");
        }
    }
}
