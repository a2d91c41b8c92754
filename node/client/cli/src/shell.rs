//! `whisp completions` and `whisp man`, both generated from the grammar.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use clap::{Command, ValueEnum, ValueHint};
use clap_mangen::{
    Man,
    roff::{Roff, roman},
};

use super::{CliError, help, name_completion, print_text};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
To load completions in every new shell:
  bash  echo 'source <(whisp completions bash)' >>~/.bashrc
  zsh   echo 'source <(whisp completions zsh)' >>~/.zshrc    # after compinit
  fish  whisp completions fish >~/.config/fish/completions/whisp.fish
For PowerShell, add this line to $PROFILE:
  whisp completions powershell | Out-String | Invoke-Expression")]
pub struct Completions {
    /// The shell that will read the script
    shell: Shell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
    #[value(alias = "pwsh")]
    Powershell,
}

#[derive(Debug, clap::Args)]
pub struct Manual {
    /// Directory for the pages, such as /usr/local/share/man/man1; created if it is missing
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out_dir: PathBuf,
}

impl Completions {
    pub fn run(self, mut root: Command) -> Result<(), CliError> {
        let shell = match self.shell {
            Shell::Bash => clap_complete::Shell::Bash,
            Shell::Zsh => clap_complete::Shell::Zsh,
            Shell::Fish => clap_complete::Shell::Fish,
            Shell::Powershell => clap_complete::Shell::PowerShell,
        };
        let name = root.get_name().to_owned();
        // The generator panics on a write error, such as a closed pipe, so it writes to memory.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut root, &name, &mut script);
        print_text(&name_completion::add_to(String::from_utf8_lossy(&script).trim_end(), shell, &name))
    }
}

impl Manual {
    pub fn run(self, root: Command) -> Result<(), CliError> {
        let directory = &self.out_dir;
        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let mut root = root.disable_help_subcommand(true);
        root.build();
        let appendix = [("GET STARTED", help::get_started()), ("EXIT STATUS", help::EXIT_CODES)];
        Ok(write_pages(&root, &appendix, directory)?)
    }
}

/// Writes the page of `command`, which ends with the preformatted sections `appendix`, and those of its subcommands.
fn write_pages(command: &Command, appendix: &[(&str, &str)], directory: &Path) -> anyhow::Result<()> {
    // clap_mangen would reflow the text that follows the options, and title it "EXTRA".
    let notes = command.get_after_help().map(ToString::to_string);
    let page = Man::new(command.clone().after_help(None::<&str>))
        .date(concat!("Version ", env!("CARGO_PKG_VERSION")))
        .source("Whisp")
        .manual("Whisp Manual");
    let mut sections = Roff::new();
    for (title, text) in notes.as_deref().map(|notes| ("NOTES", notes)).iter().chain(appendix) {
        sections.control("SH", [*title]).control("nf", []).text([roman(*text)]).control("fi", []);
    }
    let mut text = Vec::new();
    page.render(&mut text)?;
    sections.to_writer(&mut text)?;
    let path = directory.join(page.get_filename());
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;

    let mut visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible.try_for_each(|command| write_pages(command, &[], directory))
}
