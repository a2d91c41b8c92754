//! `whisp image`.

use std::time::Duration;

use clap::Subcommand;
use whisp_admin_api::{CachedImage, ImageReport, WhichImage};

use super::{CliError, Target, client, print, table};

/// The node ends a pull at `images.pull_timeout`, which is shorter than this.
const PULL_TIMEOUT: Duration = Duration::from_secs(25 * 3600);

/// `sha256:` and twelve digits, as Docker abbreviates IDs.
const SHORT_DIGEST: usize = 19;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the node's cached images, and the kinds that run in images
    List(Target),
    /// Download an image to the node, or update its cached copy
    Pull(Arguments),
    /// Remove an image from the node's cache; running containers keep their files
    Remove(Arguments),
}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Image reference, as in a blackbox action
    #[arg(required_unless_present = "kind")]
    image: Option<String>,
    /// The image of this kind, such as java:8
    #[arg(long, conflicts_with = "image")]
    kind: Option<String>,
    #[command(flatten)]
    target: Target,
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::List(target) => {
            let report: ImageReport = client::get(&target, "/images")?;
            print(&target, &render(&report), &report)
        }
        Command::Pull(Arguments { image, kind, target }) => {
            let which = WhichImage { image, kind };
            let image: CachedImage = client::post_within(&target, "/images/pull", &which, PULL_TIMEOUT)?;
            print(&target, &format!("{} is cached\ndigest: {}", image.reference, image.digest), &image)
        }
        Command::Remove(Arguments { image, kind, target }) => {
            let image: CachedImage = client::post(&target, "/images/remove", &WhichImage { image, kind })?;
            let note = if image.containers > 0 { "; its files stay while containers use them" } else { "" };
            print(&target, &format!("removed {}{note}", image.reference), &image)
        }
    }
}

fn render(report: &ImageReport) -> String {
    if !report.enabled {
        return "This node does not pull images. To enable that, see [images] in its configuration.".to_owned();
    }
    let kinds = |reference: &str| {
        let kinds = report.kinds.iter().filter(|(_, image)| *image == reference).map(|(kind, _)| kind.as_str());
        kinds.collect::<Vec<_>>().join(" ")
    };
    let mut rows = vec![["IMAGE", "KINDS", "DIGEST", "SIZE", "CONTAINERS"].map(String::from)];
    rows.extend(report.images.iter().map(|image| {
        let digest = image.digest.chars().take(SHORT_DIGEST).collect();
        [image.reference.clone(), kinds(&image.reference), digest, size(image.bytes), image.containers.to_string()]
    }));
    for reference in report.pulling.iter().chain(report.kinds.values()) {
        if rows.iter().all(|row| row[0] != *reference) {
            let state = if report.pulling.contains(reference) { "(pulling)" } else { "(not pulled)" };
            rows.push([reference.clone(), kinds(reference), state.to_owned(), String::new(), String::new()]);
        }
    }
    format!("{}\n{} of {} used", table::render(rows, &[3, 4]), size(report.used_bytes), size(report.capacity_bytes))
}

pub(super) fn size(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1 << 20))
}
