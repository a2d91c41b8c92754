//! Names what matters in a project's Dockerfile and is missing from a deployment of its source.

mod commands;
mod files;
mod packages;
mod services;
mod start;
mod steps;
#[cfg(test)]
mod tests;
mod variables;

use protocol::app::Form;
use whisp_client::output;
use whisp_plan::{
    BuildPlan, FileTree, is_unbuilt_language_warning,
    recipe::{Recipe, is_data_loss},
};

use self::commands::PlannedCommands;
use crate::{bundle::Bundle, problem::one_line};

/// Of each kind.
const MAX_NOTES: usize = 12;
/// Of the items in one note.
const MAX_LISTED: usize = 8;
const MAX_QUOTED_CHARS: usize = 100;

/// A recipe, and the deployment that is compared with it.
struct Comparison<'a> {
    tree: &'a FileTree,
    recipe: &'a Recipe,
    /// The Dockerfile's path.
    file: &'a str,
    plan: &'a BuildPlan,
    planned: PlannedCommands,
    uploaded: &'a [String],
}

impl Bundle {
    /// The differences from the Compose file and the Dockerfile, and then the offer to build that. `is_set` knows the
    /// app's variables.
    pub fn recipe_notes(&self, is_set: &dyn Fn(&str) -> bool) -> Vec<String> {
        let mut all = Vec::new();
        if self.source.is_from_path() && self.app.form != Form::Static {
            all = services::notes(&FileTree::folder(&self.source.path), &self.plan, is_set);
        }
        all.extend(self.source_tree().into_iter().flat_map(|tree| notes(&tree, &self.plan, &self.files, is_set)));
        all
    }

    /// Prints and returns the [`Self::recipe_notes`].
    pub(super) fn print_recipe_notes(&self, is_set: &dyn Fn(&str) -> bool) -> Vec<String> {
        let notes = self.recipe_notes(is_set);
        notes.iter().for_each(|note| output::stderr_line(&format!("note: {}", one_line(note))));
        notes
    }

    /// A build's output has scrolled the first warning away.
    pub(super) fn repeat_volume_warning(&self) {
        if self.needs_build || self.source.own_image.is_some() {
            self.warnings.iter().filter(|warning| is_data_loss(warning)).for_each(output::warning);
        }
    }

    /// What a new app may wrongly rely on, although its files show no sign of it.
    pub(super) fn state_advice(&self) -> impl Iterator<Item = &'static str> {
        let is_server = self.has_web() && self.app.form != Form::Static;
        let is_spread = is_server && !self.app.sticky && !self.source.settings.no_sticky;
        let files = "Files that the app writes are lost when its container stops; keep data in a database server.";
        let memory = "Requests can reach several containers. If the app keeps sessions or rooms in one, add --sticky.";
        is_server.then_some(files).into_iter().chain(is_spread.then_some(memory))
    }
}

fn notes(tree: &FileTree, plan: &BuildPlan, uploaded: &[String], is_set: &dyn Fn(&str) -> bool) -> Vec<String> {
    let recipe = match Recipe::of(tree) {
        Ok(Some(recipe)) => recipe,
        Ok(None) => return Vec::new(),
        Err(cause) => return vec![format!("{cause}; its command, variables, steps and volumes are ignored")],
    };
    let file = &recipe.location.file;
    let offer = format!("to build and run the app as {file} describes it, deploy with --dockerfile");
    // Whisp does not build the project's language, so the whole recipe would be listed.
    if plan.warnings.iter().any(|warning| is_unbuilt_language_warning(warning)) {
        return vec![offer];
    }
    let comparison =
        Comparison { tree, recipe: &recipe, file, plan, planned: PlannedCommands::of(tree, plan), uploaded };
    let kinds = [
        ("files", files::notes(&comparison)),
        ("variables", variables::notes(&comparison, is_set)),
        ("packages", packages::notes(&comparison)),
        ("steps", steps::notes(&comparison)),
        ("start commands", start::notes(&comparison)),
    ];
    let mut notes = Vec::new();
    for (noun, found) in kinds {
        let found = unique(found);
        let rest = found.len().saturating_sub(MAX_NOTES);
        notes.extend(found.into_iter().take(MAX_NOTES));
        notes.extend((rest > 0).then(|| format!("{file} has further {noun} that are not applied ({rest})")));
    }
    notes.extend((!notes.is_empty()).then_some(offer));
    notes
}

impl Comparison<'_> {
    fn is_site(&self) -> bool {
        self.plan.form() == Some(Form::Static)
    }
}

/// Whether `list`, whose items are separated by spaces and may begin or end with `*`, has `word`.
fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|item| match (item.strip_prefix('*'), item.strip_suffix('*')) {
        (Some(_), Some(_)) => word.contains(item.trim_matches('*')),
        (Some(end), None) => word.ends_with(end),
        (None, Some(start)) => word.starts_with(start),
        (None, None) => word == item,
    })
}

fn unique(mut items: Vec<String>) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    items.retain(|item| seen.insert(item.clone()));
    items
}

/// `text` in backticks, shortened, and without the secrets that a log of the deployment must not show.
fn quoted(text: &str) -> String {
    let text = variables::without_secrets(text);
    let shown: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    format!("`{shown}{}`", if shown.len() < text.len() { "..." } else { "" })
}

/// `None` if there are no `items`.
fn listed(items: Vec<String>) -> Option<String> {
    let items = unique(items);
    let shown = items.iter().take(MAX_LISTED).map(|item| quoted(item)).collect::<Vec<_>>().join(", ");
    match items.len() {
        0 => None,
        1..=MAX_LISTED => Some(shown),
        count => Some(format!("{shown} and {} more", count - MAX_LISTED)),
    }
}
