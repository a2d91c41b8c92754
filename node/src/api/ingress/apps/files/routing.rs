//! Decides how a site answers a request: with a file, a rule of `_redirects`, the fallback or an error.

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{ALLOW, CACHE_CONTROL, HeaderValue, VARY},
    },
};
use protocol::app::StaticFiles;
use whisp_apps::sites::{File, Route, Site, metadata};
use whisp_site_rules::{RequestUrl, RuleAction, Shadowing};

use super::{
    Request,
    custom_headers::{self, HeaderScope},
    respond,
};

const NOT_FOUND_PAGE: &str = "404.html";

/// Marks the response of a rule with `!` beside a server, which another version's asset must not replace.
pub(super) struct ForcedByRule;

enum Answer<'a> {
    File(&'a File),
    Rewrite(&'a File),
    Fallback(&'a File),
    Redirect(StatusCode, String),
    Error(StatusCode, Option<&'a File>),
}

/// For a site without a server: 200 · 206 · 304 · 307 a wrong trailing slash · 404 · 405 · 412 · 414 · 416 · the status
/// of a rule.
pub(super) fn answer_alone(site: &Site, files: &StaticFiles, request: Request<'_>) -> HttpResponse {
    let Some(router) = Router::new(site, request) else { return respond::plain(StatusCode::URI_TOO_LONG) };
    let route = site.route(request.path());
    let by_rule = router.rule(if route.is_some() { Shadowing::File } else { Shadowing::Nothing });
    if !request.is_read() && !matches!(by_rule, Some(Answer::Redirect(..))) {
        return router.respond(Answer::Error(StatusCode::METHOD_NOT_ALLOWED, None));
    }
    // A missing script or image must fail as such, instead of being parsed as HTML.
    let is_page = || request.asks_for_html() || !last_segment(request.path()).contains('.');
    let answer = by_rule
        .or_else(|| route.map(|route| router.existing(route)))
        .or_else(|| router.fallback(files).filter(|_| is_page()))
        .unwrap_or_else(|| Answer::Error(StatusCode::NOT_FOUND, site.file(NOT_FOUND_PAGE)));
    router.respond(answer)
}

/// `None` leaves a GET or HEAD to the app's server.
pub(super) fn answer_before_server(site: &Site, request: Request<'_>) -> Option<HttpResponse> {
    let router = Router::new(site, request)?;
    // The server may have its own `/about/` beside `about.html`.
    let route = site.route(request.path()).filter(|route| !matches!(route, Route::ExtraSlash(_)));
    let by_rule = router.rule(if route.is_some() { Shadowing::File } else { Shadowing::Server });
    let answer = by_rule.or_else(|| route.map(|route| router.existing(route)))?;
    let is_forced = matches!(answer, Answer::Rewrite(_) | Answer::Error(..));
    let mut response = router.respond(answer);
    if is_forced {
        response.extensions_mut().insert(ForcedByRule);
    }
    Some(response)
}

/// What replaces the server's 404 for a page.
pub(super) fn answer_after_server(site: &Site, files: &StaticFiles, request: Request<'_>) -> Option<HttpResponse> {
    let router = Router::new(site, request)?;
    let answer = match site.route(request.path()) {
        Some(route) => router.existing(route),
        None => router.rule(Shadowing::Nothing).or_else(|| router.fallback(files))?,
    };
    Some(router.respond(match answer {
        // Here, a rewrite depends on `Accept` too.
        Answer::Rewrite(file) => Answer::Fallback(file),
        other => other,
    }))
}

/// Whether the site has neither a file nor a rule with `!` for the request, so that another version may answer it.
pub(super) fn is_unclaimed(site: &Site, request: Request<'_>) -> bool {
    let has_no_rule = |router: Router<'_>| router.rule(Shadowing::File).is_none();
    site.route(request.path()).is_none() && Router::new(site, request).is_some_and(has_no_rule)
}

struct Router<'a> {
    site: &'a Site,
    request: Request<'a>,
    /// `None` if the site has no rules.
    url: Option<RequestUrl<'a>>,
}

impl<'a> Router<'a> {
    /// `None` if the path is too long for the site's rules.
    fn new(site: &'a Site, request: Request<'a>) -> Option<Self> {
        if site.rules.is_empty() {
            return Some(Self { site, request, url: None });
        }
        let (is_https, host) = (request.origin)();
        Some(Self { site, request, url: Some(RequestUrl::new(is_https, &host, request.target)?) })
    }

    fn rule(&self, shadowing: Shadowing) -> Option<Answer<'a>> {
        let site = self.site;
        let page = |path: &str| site.route(path).map(Route::file);
        Some(match site.rules.redirects.find(self.url.as_ref()?, shadowing, |path| page(path).is_some())? {
            RuleAction::Redirect { status, location } => {
                Answer::Redirect(StatusCode::from_u16(status).ok()?, self.location_for_client(location))
            }
            RuleAction::Rewrite { status: 200, path } => Answer::Rewrite(page(&path)?),
            RuleAction::Rewrite { status, path } => {
                let page = page(&path).or_else(|| site.file(NOT_FOUND_PAGE).filter(|_| status == 404));
                Answer::Error(StatusCode::from_u16(status).ok()?, page)
            }
        })
    }

    /// A gateway replaces its base path with a path of the app. This reverses that for a location within the site.
    fn location_for_client(&self, location: String) -> String {
        let mut base_path = self.request.client_path.trim_end_matches('/');
        let mut app_path = self.request.path().trim_end_matches('/');
        while let Some((outer, inner)) = base_path.rsplit_once('/').zip(app_path.rsplit_once('/'))
            && outer.1 == inner.1
        {
            (base_path, app_path) = (outer.0, inner.0);
        }
        match location.strip_prefix(app_path).filter(|rest| rest.starts_with('/')) {
            // Browsers read `//name` and `/\name` as another host.
            Some(rest) => format!("/{}", [base_path, rest].concat().trim_start_matches(['/', '\\'])),
            None => location,
        }
    }

    /// Locations are relative, so they stay on the client's host and below any prefix that a proxy has removed.
    fn existing(&self, route: &'a Route) -> Answer<'a> {
        let (path, client_path) = (self.request.path(), self.request.client_path);
        let query = &self.request.target[path.len()..];
        let location = match (route, client_path.strip_suffix('/')) {
            (Route::ExtraSlash(_), Some(page)) => format!("../{}{query}", last_segment(page)),
            (Route::ExtraSlash(file), None) | (Route::File(file), Some(_)) => return Answer::File(file),
            (Route::File(file), None) if !path.ends_with('/') => return Answer::File(file),
            // The gateway maps its bare base path to an index, whose relative links would then leave the site.
            (Route::File(_) | Route::MissingSlash(_), _) => format!("./{}/{query}", last_segment(client_path)),
        };
        // Temporary, because the next version may have a file here.
        Answer::Redirect(StatusCode::TEMPORARY_REDIRECT, location)
    }

    fn fallback(&self, files: &StaticFiles) -> Option<Answer<'a>> {
        let file = self.site.file(files.fallback.as_ref()?)?;
        (!self.request.path().contains("/.")).then_some(Answer::Fallback(file))
    }

    fn respond(&self, answer: Answer<'_>) -> HttpResponse {
        let mut response = match &answer {
            Answer::File(file) | Answer::Rewrite(file) | Answer::Fallback(file) => respond::file(file, self.request),
            Answer::Redirect(status, location) => respond::redirect(*status, location),
            Answer::Error(status, Some(page)) => respond::error_page(*status, page, self.request),
            Answer::Error(status, None) => respond::plain(*status),
        };
        let (status, headers) = (response.status(), response.headers_mut());
        if matches!(answer, Answer::Rewrite(_) | Answer::Fallback(_)) {
            headers.insert(CACHE_CONTROL, respond::REVALIDATE);
        }
        if matches!(answer, Answer::Fallback(_)) {
            headers.append(VARY, HeaderValue::from_static("Accept"));
        }
        if status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        }
        let Some(url) = &self.url else { return response };
        custom_headers::apply(response, &self.site.rules.headers, url, self.header_scope(&answer, status))
    }

    fn header_scope(&self, answer: &Answer<'_>, status: StatusCode) -> HeaderScope {
        let is_requested_content = match answer {
            Answer::File(_) => true,
            Answer::Rewrite(file) | Answer::Fallback(file) => {
                metadata::is_asset(&file.path) || !metadata::is_asset(self.request.path())
            }
            Answer::Redirect(..) | Answer::Error(..) => false,
        };
        if is_requested_content && !status.is_client_error() { HeaderScope::All } else { HeaderScope::WithoutContent }
    }
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}
