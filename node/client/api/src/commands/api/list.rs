//! `api list`.

use serde_json::Value;

use super::management::{self, Operation, Selection, general};
use crate::{Connection, Error, commands::table, output};

/// `wsk` cuts action names and API names to these widths.
const MAX_ACTION_WIDTH: usize = 40;
const MAX_NAME_WIDTH: usize = 30;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Only the API with this base path or name
    api: Option<String>,
    /// Only this path, such as /books
    path: Option<String>,
    /// Only this method
    verb: Option<String>,
    /// List at most this many APIs; 0 means all
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: u32,
    /// Leave out the first N APIs
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    skip: u32,
    /// Sort by base path, path and method
    #[arg(short, long)]
    name_sort: bool,
    /// Print each operation in full, on several lines
    #[arg(short, long)]
    full: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Arguments {
    pub(super) fn run(self) -> Result<(), Error> {
        let selection = Selection::new(self.api.as_deref(), self.path.as_deref(), self.verb.as_deref())?;
        let query = match selection.api {
            Some(_) => selection.query(),
            None => vec![("limit", self.limit.to_string()), ("skip", self.skip.to_string())],
        };
        let apis = management::get(&self.connection.client()?, &query);
        let apis = apis.map_err(|error| general("Unable to obtain the API list", error))?;
        apis.iter().for_each(mention_if_empty);
        let mut operations: Vec<_> = apis.iter().flat_map(|api| selection.operations(api)).collect();
        if self.name_sort {
            operations.sort_by_cached_key(|it| format!("{}{}{}", it.base_path, it.path, it.verb).to_lowercase());
        }
        if self.connection.json {
            return output::json(&operations);
        }
        if table::is_interactive() && !self.full {
            return print_list(&operations);
        }
        output::ok("APIs")?;
        if self.full { print_full(&operations) } else { print_table(&operations) }
    }
}

/// The list has a row for each operation, so it would hide an API that is kept only for its keys or policies.
fn mention_if_empty(api: &Value) {
    if let Some(base_path) = api["apidoc"]["basePath"].as_str()
        && Selection::default().operations(api).is_empty()
    {
        output::warning(format!("the API {base_path} has no operations; `whisp api delete {base_path}` deletes it"));
    }
}

fn print_list(operations: &[Operation]) -> Result<(), Error> {
    if operations.is_empty() {
        return output::line("No APIs were found. Create one with `whisp api create BASE_PATH PATH VERB ACTION`.");
    }
    let row = |it: &Operation| {
        let cells: [&str; 4] = [&it.api_name, &it.verb.to_uppercase(), &it.action, &it.url];
        cells.map(|cell| output::clean(cell).into_owned()).to_vec()
    };
    table::print_table(&["API", "METHOD", "ACTION", "URL"], operations.iter().map(row))
}

fn print_full(operations: &[Operation]) -> Result<(), Error> {
    if operations.is_empty() {
        return output::line("");
    }
    for Operation { action, api_name, base_path, path, verb, url } in operations {
        output::line(&format!("Action: {}", output::clean(action)))?;
        for (label, text) in
            [("API Name", api_name), ("Base path", base_path), ("Path", path), ("Verb", verb), ("URL", url)]
        {
            output::line(&format!("   {label}: {}", output::clean(text)))?;
        }
    }
    Ok(())
}

fn print_table(operations: &[Operation]) -> Result<(), Error> {
    let widest = |cell: fn(&Operation) -> &str| operations.iter().map(|it| cell(it).chars().count()).max();
    let action_width = widest(|it| &it.action).map_or(30, |width| width.clamp("Action".len(), MAX_ACTION_WIDTH));
    let name_width = widest(|it| &it.api_name).map_or(19, |width| width.clamp("API Name".len(), MAX_NAME_WIDTH));
    let line = |action: &str, verb: &str, name: &str, url: &str| {
        format!("{action:action_width$.action_width$} {verb:>7}  {name:>name_width$.name_width$}  {url}")
    };
    output::line(&output::bold(&line("Action", "Verb", "API Name", "URL")))?;
    operations
        .iter()
        .try_for_each(|it| output::line(&output::clean(&line(&it.action, &it.verb, &it.api_name, &it.url))))
}
