//! `./dev bench`: measures a release build of Whisp beside the floors of this machine.

use std::{
    fs::File,
    io::Write,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use benches::{
    capacity,
    machine::Machine,
    page, plot,
    profile::Profiler,
    report::{Report, Section},
    saved,
    sections::{Bench, CatchUpOptions, Options, Question},
};
use clap::{Parser, Subcommand};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::LocalSet,
};

const REPORT_FILE: &str = "bench.json";

/// Measures invocations, starts and writes, each beside a floor or a peer from the same run.
///
/// Prints tables, then the same as one line of JSON. Exits with 1 if something could not be measured, but not for a
/// missed target.
#[derive(Debug, Parser)]
#[command(name = "./dev bench", bin_name = "./dev bench", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// What to measure [default: warm payload waiting cold docker image streaming apps actions cluster scaling idle
    /// memory]
    #[arg(value_name = "BENCHMARK")]
    questions: Vec<Question>,
    /// Also measure the other benchmarks, except soak and baseline
    #[arg(long, conflicts_with = "questions")]
    all: bool,
    /// Rough results from fewer and shorter rounds
    #[arg(long)]
    quick: bool,
    /// Measure only the floors and peers
    #[arg(long)]
    floors: bool,
    /// The program under test [default: beside this one]
    #[arg(long)]
    whisp: Option<PathBuf>,
    /// Where nodes keep their data while they are measured; its disk is the one that is measured
    #[arg(long, default_value = "/var/tmp")]
    dir: PathBuf,
    /// Actions stored for memory and after-write [default: 100,000, or 10,000 in a quick run]
    #[arg(long)]
    stored: Option<u32>,
    /// Activation records stored for the history section [default: 200,000, or 20,000 in a quick run]
    #[arg(long, value_parser = clap::value_parser!(u64).range(20_000..=100_000_000))]
    records: Option<u64>,
    /// Where the report is written as JSON [default: bench.json beside this program]
    #[arg(long)]
    json: Option<PathBuf>,
    /// Another build to compare with in interleaved rounds; adds the baseline section
    #[arg(long, value_name = "BINARY", conflicts_with = "floors")]
    baseline: Option<PathBuf>,
    /// The duration of the soak section [default: 3600, or 60 in a quick run]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(3..=86_400))]
    soak_seconds: Option<u64>,
    /// Profile the nodes with perf in extra rounds, and print CPU shares by thread group and symbol
    #[arg(long, conflicts_with = "floors")]
    profile: bool,
    #[command(flatten)]
    catch_up: CatchUpOptions,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print a saved report as an SVG plot
    Plot {
        /// [default: bench.json beside this program]
        report: Option<PathBuf>,
    },
    /// Print the capacity model for 10 and 100 nodes as Markdown
    Capacity {
        /// A report with the sections cluster and scaling [default: bench.json beside this program]
        report: Option<PathBuf>,
        /// The output of the placement simulation, which ./dev runs and passes
        #[arg(long, value_name = "FILE")]
        simulation: PathBuf,
    },
    /// Rewrite the tables and plots of the performance page from saved reports; `./dev bench publish` measures them first
    Page {
        /// The page's Markdown file
        page: PathBuf,
        /// If several have a benchmark, the last one counts
        #[arg(required = true)]
        reports: Vec<PathBuf>,
    },
}

impl Arguments {
    /// The sections to measure, in order and each once.
    fn selection(&self) -> Vec<Question> {
        let named: &[Question] = match (self.all, self.questions.is_empty()) {
            (true, _) => &Question::ALL,
            (false, true) => &Question::DEFAULT,
            (false, false) => &self.questions,
        };
        let mut selection = Vec::new();
        for question in named.iter().copied().chain(self.baseline.is_some().then_some(Question::Baseline)) {
            if !selection.contains(&question) {
                selection.push(question);
            }
        }
        selection
    }
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    let outcome = match arguments.command.take() {
        Some(command) => render(command),
        None => measure(arguments),
    };
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("bench: {error:#}");
    ExitCode::FAILURE
}

/// `path`, or the file `name` in this program's directory.
fn or_beside_program(path: Option<PathBuf>, name: &str) -> anyhow::Result<PathBuf> {
    Ok(path.map_or_else(|| std::env::current_exe().map(|program| program.with_file_name(name)), std::path::absolute)?)
}

fn render(command: Command) -> anyhow::Result<()> {
    let read_report = |path| saved::read::<saved::Report>(&or_beside_program(path, REPORT_FILE)?);
    let text = match command {
        Command::Plot { report } => plot::render(&read_report(report)?)?,
        Command::Capacity { report, simulation } => {
            capacity::render(&read_report(report)?, &saved::read::<Vec<_>>(&simulation)?)?
        }
        Command::Page { page, reports } => {
            page::rewrite(&page, &reports)?;
            format!("rewrote {}\n", page.display())
        }
    };
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

fn measure(arguments: Arguments) -> anyhow::Result<()> {
    // One thread: the other cores are for what is measured. Children are started by it, and die with it.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        tokio::select! {
            outcome = run(arguments) => outcome,
            // Dropping the run ends its nodes and removes its folder.
            _ = interrupt.recv() => anyhow::bail!("interrupted"),
            _ = terminate.recv() => anyhow::bail!("terminated"),
        }
    })
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let started = Instant::now();
    let selection = arguments.selection();
    let whisp = or_beside_program(arguments.whisp, "whisp")?;
    let json = or_beside_program(arguments.json, REPORT_FILE)?;
    let options = Options {
        baseline: arguments.baseline.map(std::path::absolute).transpose()?,
        catch_up: arguments.catch_up,
        soak: arguments.soak_seconds.map(Duration::from_secs),
        profiler: arguments.profile.then(|| Profiler::new(json.with_file_name("profiles"))).transpose()?,
    };
    // A wrong path must not surface only after minutes of measuring.
    for binary in options.baseline.iter().chain((!arguments.floors).then_some(&whisp)) {
        ensure!(binary.is_file(), "there is no program at {}", binary.display());
    }
    File::options()
        .create(true)
        .append(true)
        .open(&json)
        .with_context(|| format!("cannot write {}", json.display()))?;
    let folder = tempfile::Builder::new().prefix("whisp-bench-").tempdir_in(&arguments.dir);
    let folder = folder.with_context(|| format!("cannot write in {}", arguments.dir.display()))?;
    let mut machine = Machine::look(folder.path())?;
    machine.whisp = Some(whisp.display().to_string()).filter(|_| !arguments.floors);
    println!("{machine}");
    let bench = Bench {
        whisp: (!arguments.floors).then_some(whisp),
        folder: folder.path().to_owned(),
        quick: arguments.quick,
        records: arguments.records.unwrap_or(if arguments.quick { 20_000 } else { 200_000 }),
        stored: arguments.stored.unwrap_or(if arguments.quick { 10_000 } else { 100_000 }).clamp(1, 900_000),
    };
    let mut report = Report { machine, quick: bench.quick, sections: Vec::new(), seconds: 0.0 };
    let mut failed = 0;
    for question in selection {
        match question.measure(&bench, &options).await {
            Ok(section) => {
                print!("{section}");
                report.sections.push(section);
            }
            Err(error) => {
                println!("\n{question:?}: not measured: {error:#}");
                failed += 1;
            }
        }
        match options.profiler.as_ref().map(Profiler::take_profiles) {
            Some(Ok(profiles)) if profiles.is_empty() => println!("  no profile was taken"),
            Some(Ok(profiles)) => profiles.iter().for_each(|profile| print!("{profile}")),
            Some(Err(error)) => {
                println!("\n{question:?}: not profiled: {error:#}");
                failed += 1;
            }
            None => {}
        }
        std::io::stdout().flush()?;
    }
    report.seconds = started.elapsed().as_secs_f64();
    summarize(&report.sections, started.elapsed());
    let text = serde_json::to_string(&report)?;
    std::fs::write(&json, format!("{text}\n")).with_context(|| format!("cannot write {}", json.display()))?;
    println!("{text}");
    ensure!(failed == 0, "{failed} sections could not be measured");
    Ok(())
}

fn summarize(sections: &[Section], took: Duration) {
    let budgets: Vec<_> = sections.iter().flat_map(|section| &section.budgets).collect();
    let met = budgets.iter().filter(|budget| budget.met).count();
    println!("\n{met} of {} budgets met, in {} s\n", budgets.len(), took.as_secs());
}
