//! The flags for a build, which apps and actions share.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{output, secrets::NameParser};

pub const NOTHING_TO_BUILD: &str = "there is nothing to install or build, so --build-secret would have no effect";

#[derive(Debug, clap::Args)]
pub struct BuildFlags {
    /// Make a secret of the namespace an environment variable of the build; later updates keep it
    #[arg(long, value_name = "NAME", value_parser = NameParser)]
    pub build_secret: Vec<String>,
    /// Stop passing a secret to the build
    #[arg(long, value_name = "NAME", value_parser = NameParser)]
    pub unset_build_secret: Vec<String>,
    /// Install and build again, even if nothing has changed
    #[arg(long)]
    pub no_cache: bool,
}

impl BuildFlags {
    pub fn is_empty(&self) -> bool {
        self.build_secret.is_empty() && self.unset_build_secret.is_empty() && !self.no_cache
    }

    /// The names that replace those in the `stored` settings annotation.
    pub fn secrets(&self, stored: Option<&Value>) -> Vec<String> {
        let mut names: BTreeSet<&str> = secrets_in(stored).collect();
        names.extend(self.build_secret.iter().map(String::as_str));
        names.retain(|name| self.unset_build_secret.iter().all(|unset| unset != name));
        names.into_iter().map(str::to_owned).collect()
    }

    /// Call it for code that needs no build.
    ///
    /// # Errors
    /// If a secret is named.
    pub fn check_without_build(&self) -> Result<(), String> {
        if !self.build_secret.is_empty() {
            return Err(format!("{NOTHING_TO_BUILD}; --secret passes a secret to the running code"));
        }
        if self.no_cache {
            output::warning("there is nothing to install or build, so --no-cache has no effect");
        }
        Ok(())
    }
}

/// The system programs in a value of [`super::PLAN_ANNOTATION`].
pub fn programs_in(settings: Option<&Value>) -> Vec<String> {
    let specs = settings.and_then(|settings| settings["programs"].as_array());
    specs.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The build secrets in a value of [`super::PLAN_ANNOTATION`].
pub fn secrets_in(settings: Option<&Value>) -> impl Iterator<Item = &str> {
    let names = settings.and_then(|settings| settings["buildSecrets"].as_array());
    names.into_iter().flatten().filter_map(Value::as_str)
}
