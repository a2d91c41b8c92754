//! The `_redirects` and `_headers` files of a static site, in the formats of Netlify and Cloudflare Pages.
//!
//! Parsing never fails: a line that cannot be applied is skipped and gets a warning, and an essential one stops
//! new deployments. The client and the node use the same parser, so a deployment names exactly the rules that the node
//! skips.
//!
//! | File | Job |
//! | --- | --- |
//! | `redirects.rs`, `headers.rs` | the two formats |
//! | `cookies.rs` | the cookies that only the node sets |
//! | `essential.rs` | the rules that a site must not be deployed without |
//! | `project.rs` | rule files elsewhere in a project, which the site lacks |
//! | `foreign.rs` | the rules in `netlify.toml` and `vercel.json` |
//! | `served.rs` | the files that visitors never get |
//! | `lines.rs` | decodes a file, and collects warnings about its lines |
//! | `table.rs` | finds the rules for a URL |
//! | `pattern.rs` | splats and placeholders |
//! | `request_url.rs` | the canonical form in which URLs are compared |

mod cookies;
mod essential;
mod foreign;
mod headers;
mod lines;
mod pattern;
mod project;
mod redirects;
mod request_url;
mod served;
mod table;
#[cfg(test)]
mod tests;

use self::lines::Problems;
pub use self::{
    cookies::is_reserved_cookie,
    headers::{HeaderChange, HeaderRules},
    lines::READ_LIMIT,
    project::{Project, is_named_in},
    redirects::{RedirectRules, RuleAction, Shadowing},
    request_url::RequestUrl,
    served::is_hidden,
};

pub const REDIRECTS_FILE: &str = "_redirects";
pub const HEADERS_FILE: &str = "_headers";
pub const RULE_FILES: [&str; 2] = [REDIRECTS_FILE, HEADERS_FILE];

pub struct SiteRules {
    pub redirects: RedirectRules,
    pub headers: HeaderRules,
    /// Each begins with a file's name, and most with a line number too.
    pub warnings: Vec<String>,
    /// Why a new version must not have these rules: visitors would get what a skipped line keeps from them.
    pub refusal: Option<String>,
    /// An estimate of the memory that the rules take.
    pub memory_bytes: u64,
}

impl SiteRules {
    /// `read` returns the first [`READ_LIMIT`] bytes of a file. Both functions get paths relative to the site.
    pub fn load(read: impl Fn(&str) -> Option<Vec<u8>>, has_file: impl Fn(&str) -> bool) -> Self {
        let has_page = |path: &str| {
            let Some(path) = request_url::decoded(path) else { return false };
            let stem = path.trim_matches('/');
            let is_served = |path: &str| has_file(path) && !is_hidden(path);
            ["", ".html", "/index.html"].iter().any(|end| is_served(format!("{stem}{end}").trim_start_matches('/')))
        };
        let open = |name| lines::RuleFile::new(name, read(name).unwrap_or_default());
        let (redirects_file, headers_file) = (open(REDIRECTS_FILE), open(HEADERS_FILE));
        let (redirects, Problems { mut warnings, essential }) = RedirectRules::parse(&redirects_file, &has_page);
        let (headers, header_problems) = HeaderRules::parse(&headers_file);
        warnings.extend(header_problems.warnings);
        let refusal = essential.or(header_problems.essential).map(|problem| {
            format!("{problem}. Visitors would get answers that the file rules out, so correct or remove the line")
        });
        Self {
            redirects,
            headers,
            warnings,
            refusal,
            memory_bytes: redirects_file.memory_bytes() + headers_file.memory_bytes(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.redirects.is_empty() && self.headers.is_empty()
    }
}
