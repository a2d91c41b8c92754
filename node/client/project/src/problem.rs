//! The client's [`Problem`], which points at a place in a project's files, and suggestions for its message.

pub(crate) use protocol::spelling::closest;
#[doc(inline)]
pub use whisp_client::problem::Problem;
pub(crate) use whisp_client::problem::{Location, is_invisible, one_line};

/// The end of a message that suggests the [`closest`] candidate; empty if there is none.
pub(crate) fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    closest(word, candidates).map(|candidate| format!("; did you mean `{candidate}`?")).unwrap_or_default()
}
