//! `whisp schema`: prints a JSON Schema from `docs/schemas/`, where tests generate them.

use super::{CliError, print_text};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Save the schema, and name it in the first line of your file:
  whisp schema manifest >.manifest.schema.json
  # yaml-language-server: $schema=./.manifest.schema.json

  whisp schema configuration >whisp.schema.json
  #:schema ./whisp.schema.json")]
pub struct Arguments {
    /// The kind of file that the schema describes
    kind: Kind,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    /// A project's manifest.yaml
    Manifest,
    /// A node's whisp.toml
    #[value(alias = "config")]
    Configuration,
}

pub fn run(arguments: &Arguments) -> Result<(), CliError> {
    let schema = match arguments.kind {
        Kind::Manifest => whisp_project::MANIFEST_SCHEMA,
        Kind::Configuration => include_str!("../../../../docs/schemas/configuration.json"),
    };
    print_text(schema.trim_end())
}
