//! The setting `docker.shared_private_images`.

use whisp_images::Reference;

const EVERYTHING: &str = "*";
const MAX_ENTRIES: usize = 256;

/// The registries, folders and repositories that every namespace may use with the node's credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedImages(Vec<String>);

impl SharedImages {
    /// Each entry is `REGISTRY`, `REGISTRY/PATH` or `*`.
    ///
    /// # Errors
    /// If one is not, or there are too many.
    pub fn new(entries: Vec<String>) -> Result<Self, String> {
        if entries.len() > MAX_ENTRIES {
            return Err(format!("must have at most {MAX_ENTRIES} entries"));
        }
        let begins_a_full_name = |entry: &str| {
            let name = format!("{entry}/a/b:c");
            name.parse::<Reference>().is_ok_and(|reference| reference.to_string() == name)
        };
        match entries.iter().find(|entry| *entry != EVERYTHING && !begins_a_full_name(entry)) {
            Some(wrong) => Err(format!(
                "{wrong:?} is not \"*\" or a registry with an optional path and no tag, such as registry.example.com/team or \
                 docker.io/library"
            )),
            None => Ok(Self(entries)),
        }
    }

    pub(crate) fn contains(&self, image: &str) -> bool {
        let name = image.parse::<Reference>().map(|it| format!("{}/{}/", it.registry(), it.repository()));
        let covers = |entry: &String| name.as_ref().is_ok_and(|name| name.starts_with(&format!("{entry}/")));
        self.0.iter().any(|entry| entry == EVERYTHING || covers(entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_could_match_nothing_is_refused() {
        let shared = |entries: &[&str]| SharedImages::new(entries.iter().map(ToString::to_string).collect());
        assert!(shared(&["docker.io", "localhost:5000/a/b"]).is_ok());
        for wrong in ["", "team", "team/app", "r.example/", "r.example/app:1", "r.example/*", "https://r.example"] {
            assert!(shared(&[wrong]).is_err(), "{wrong}");
        }
    }
}
