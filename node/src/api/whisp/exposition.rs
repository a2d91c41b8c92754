//! `GET /metrics` in either text format, and the listener that serves nothing else.

use std::{io, mem, net::TcpListener, sync::Arc};

use actix_web::{
    App, HttpRequest, HttpResponse, HttpServer,
    dev::Server,
    http::{
        KeepAlive, Method,
        header::{ACCEPT, CONTENT_TYPE, HeaderValue, VARY},
    },
    web::{self, Bytes, Data},
};
use futures_util::{StreamExt, stream};
use prometheus_client::registry::Registry;
use protocol::ErrorCode;

use crate::{
    api::request::{error::ApiError, extract::transaction_id, monitors::Monitors},
    metrics::{self, classic},
};

const CLASSIC_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const END: &str = "# EOF\n";
/// Of the metrics listener.
const MAX_CONNECTIONS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    OpenMetrics,
    Classic,
}

/// 200 · 400 unknown `format`.
pub(crate) fn get(request: &HttpRequest, registry: &Registry) -> Result<HttpResponse, ApiError> {
    let format = format(request)?;
    Ok(format.with_headers(HttpResponse::Ok().body(format.render(registry)?)))
}

impl Format {
    /// Sends `parts` as one text, and renders each only when the client has read the one before.
    pub fn stream(self, parts: impl Iterator<Item = Registry> + 'static) -> HttpResponse {
        let body = stream::iter(self.join(parts)).then(|text| async {
            // This HTTP worker also drives invocations.
            tokio::task::yield_now().await;
            text.map(Bytes::from).map_err(|_| io::Error::other("failed to encode metrics"))
        });
        self.with_headers(HttpResponse::Ok().streaming(body))
    }

    /// A part has one family, and continues the part before it if that has the same.
    fn join(self, parts: impl Iterator<Item = Registry>) -> impl Iterator<Item = Result<String, ApiError>> {
        let mut previous = String::new();
        let texts = parts.map(move |part| {
            let text = self.render(&part)?;
            let text = text.strip_suffix(END).unwrap_or(&text);
            let comments = text.split_inclusive('\n').take_while(|line| line.starts_with('#'));
            let (header, samples) = text.split_at(comments.map(str::len).sum());
            let continues = mem::replace(&mut previous, header.to_owned()) == header;
            Ok(if continues { samples } else { text }.to_owned())
        });
        let end = (self == Self::OpenMetrics).then(|| Ok(END.to_owned()));
        texts.filter(|text| !text.as_ref().is_ok_and(String::is_empty)).chain(end)
    }

    fn render(self, registry: &Registry) -> Result<String, ApiError> {
        let text = metrics::render(registry).map_err(|error| {
            tracing::error!(%error, "failed to encode metrics");
            ApiError::default_of(ErrorCode::Internal)
        })?;
        Ok(match self {
            Self::OpenMetrics => text,
            Self::Classic => classic::convert(&text),
        })
    }

    fn with_headers(self, mut response: HttpResponse) -> HttpResponse {
        let content_type = match self {
            Self::OpenMetrics => metrics::CONTENT_TYPE,
            Self::Classic => CLASSIC_CONTENT_TYPE,
        };
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
        response
    }
}

/// Like [`get`], for servers other than the API's.
pub(crate) fn metrics_response(request: &HttpRequest, registry: &Registry) -> HttpResponse {
    get(request, registry).unwrap_or_else(|error| error.respond(&transaction_id(request)))
}

/// Serves only `/metrics` on `listener`, once the server is spawned.
pub(crate) fn serve_metrics(listener: TcpListener, registry: Arc<Registry>, monitors: Monitors) -> io::Result<Server> {
    async fn answer(request: HttpRequest, registry: Data<Registry>, monitors: Data<Monitors>) -> HttpResponse {
        let outcome = if request.method() == Method::GET && request.path() == "/metrics" {
            monitors.admit(&request).and_then(|()| get(&request, &registry))
        } else {
            Err(ApiError::no_route())
        };
        outcome.unwrap_or_else(|error| error.respond(&transaction_id(&request)))
    }
    let (registry, monitors) = (Data::from(registry), Data::new(monitors));
    let app = move || App::new().app_data(registry.clone()).app_data(monitors.clone()).default_service(web::to(answer));
    // actix applies its head timeout only to a connection's first request, so there must be no second.
    let server = HttpServer::new(app).keep_alive(KeepAlive::Disabled).workers(1).max_connections(MAX_CONNECTIONS);
    Ok(server.disable_signals().shutdown_timeout(1).listen(listener)?.run())
}

pub(crate) fn format(request: &HttpRequest) -> Result<Format, ApiError> {
    match request.query_string().split('&').find_map(|pair| pair.strip_prefix("format=")) {
        Some("openmetrics") => Ok(Format::OpenMetrics),
        Some("prometheus") => Ok(Format::Classic),
        Some(_) => Err(ApiError::query("format", "it must be openmetrics or prometheus")),
        None => {
            let accept = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let is_classic = quality(accept, "text/plain") > quality(accept, "application/openmetrics-text");
            Ok(if is_classic { Format::Classic } else { Format::OpenMetrics })
        }
    }
}

/// How much `accept` wants `media_type`, from 0 to 1. A range that names the type overrides `*/*`.
fn quality(accept: &str, media_type: &str) -> f32 {
    let best = |wanted: &str| {
        let qualities = accept.split(',').filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|name| name.eq_ignore_ascii_case(wanted))?;
            Some(parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
        });
        qualities.reduce(f32::max)
    };
    best(media_type).or_else(|| best("*/*")).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use protocol::call_stats::{CallCounts, CallType, Callee};

    use super::*;

    #[test]
    fn the_parts_of_a_scrape_have_each_family_once_and_every_function() {
        let series = |number| {
            let callee = Callee { name: format!("f{number}").into(), call_type: CallType::Function };
            whisp_records::usage::FunctionSeries::new(
                (None, callee),
                CallCounts { errors: number, ..CallCounts::default() },
            )
        };
        for (format, count) in [(Format::OpenMetrics, 0), (Format::OpenMetrics, 40), (Format::Classic, 40)] {
            let parts = format.join(metrics::functions::in_parts((0..count).map(series).collect()));
            let parts: Vec<String> = parts.map(|part| part.ok().unwrap()).collect();
            assert!(parts.iter().all(|part| (1..40_000).contains(&part.len())));
            let text = parts.concat();
            let errors = text.lines().filter(|line| line.starts_with("whisp_function_errors_total{"));
            let errors: Vec<u64> = errors.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
            assert_eq!(errors, Vec::from_iter(0..count));
            assert_eq!(text.matches("# TYPE ").count(), metrics::list::functions::ALL.len());
            assert_eq!(text.find(END), (format == Format::OpenMetrics).then(|| text.len() - END.len()));
        }
    }

    #[test]
    fn the_classic_format_is_served_only_if_it_is_preferred() {
        let chosen = |query: &str, accept: &str| {
            let request = TestRequest::with_uri(&format!("/metrics{query}")).insert_header((ACCEPT, accept));
            format(&request.to_http_request()).ok()
        };
        let prometheus = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                          text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for accept in ["", "*/*", "application/json, text/plain, */*", "text/html", "text/plain;q=0", prometheus] {
            assert_eq!(chosen("", accept), Some(Format::OpenMetrics), "{accept}");
        }
        for accept in ["text/plain", "Text/Plain; version=0.0.4; q=0.3, application/x-protobuf", "text/plain,*/*;q=0.1"]
        {
            assert_eq!(chosen("", accept), Some(Format::Classic), "{accept}");
        }
        assert_eq!(chosen("?a=b&format=prometheus", prometheus), Some(Format::Classic));
        assert_eq!(chosen("?format=openmetrics", "text/plain"), Some(Format::OpenMetrics));
        assert_eq!(chosen("?format=json", ""), None);
    }
}
