//! `whisp build-job`: runs one [`JobRequest`].

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Cursor, Read, Write},
    os::fd::FromRawFd,
    path::{Path, PathBuf},
    process::ExitCode,
};

use protocol::ByteSize;
use rustix::io::{FdFlags, fcntl_setfd};
use whisp_plan::{
    BuildPlan, FileTree, PlanSettings,
    large_code::{BULK_FILE, FileList, LIST_ENTRY},
};

use crate::{
    CACHE_DIR, EXIT_FAILED, EXIT_READER_GONE, JobRequest, PlannedSource, SourceForm, StepEnvironment, Work,
    archive::{self, EXIT_IO_ERROR, Format, Limits},
    files::{self, Entry},
    inputs::Inputs,
    large_output::LargeOutput,
    output::{ZipContents, write_tar},
    split::{LayerSelection, split},
    steps::Executor,
};

/// An installation has development dependencies and module caches, so it may have more files than an output.
const MAX_INSTALLED_ENTRIES: u64 = 500_000;

/// The directories of a job.
pub struct Workspace {
    /// Its parent also belongs to the job.
    pub project: PathBuf,
    pub home: PathBuf,
    pub launchers: PathBuf,
}

pub fn main() -> ExitCode {
    let received = || {
        let (request, source) = read_stdin()?;
        io::Result::Ok((serde_json::from_slice(&request)?, source, result_file()?))
    };
    let (request, source, mut result) = match received() {
        Ok(received) => received,
        Err(error) => {
            eprintln!("cannot read the job: {error}");
            return ExitCode::from(EXIT_IO_ERROR);
        }
    };
    let Err(error) = Workspace::of_sandbox().run(request, &source, &mut result) else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::from(if error.kind() == io::ErrorKind::BrokenPipe { EXIT_READER_GONE } else { EXIT_FAILED })
}

/// The first line, and the rest.
pub(crate) fn read_stdin() -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let end = memchr::memchr(b'\n', &input).map_or(input.len(), |end| end + 1);
    Ok((input.drain(..end).collect(), input))
}

/// Descriptor 3, which steps do not inherit. Call it once.
pub(crate) fn result_file() -> io::Result<File> {
    // SAFETY: whoever starts this program hands over descriptor 3, and nothing else here takes it.
    let file = unsafe { File::from_raw_fd(3) };
    fcntl_setfd(&file, FdFlags::CLOEXEC)?;
    Ok(file)
}

impl Workspace {
    /// Build tools record absolute paths, so the project is where containers will have it.
    pub fn of_sandbox() -> Self {
        Self { project: "/action/1".into(), home: "/tmp/home".into(), launchers: "/whisp".into() }
    }

    /// # Errors
    /// The cause, for the project's author.
    pub fn run(&self, request: JobRequest, source: &[u8], result: &mut File) -> io::Result<()> {
        self.prepare()?;
        match request {
            JobRequest::Plan { source: form, settings } => self.plan(&form, source, &settings, result),
            JobRequest::Install(work) => {
                self.install(&work, source, &[])?;
                write_tar(&self.project, &files::walk(&self.project)?, result)
            }
            JobRequest::UnpackInstallation { max_size } => {
                let limits = Limits { bytes: max_size.bytes(), entries: MAX_INSTALLED_ENTRIES, ..Limits::default() };
                archive::extract(Format::TarGz, result, &self.project, limits).map_err(io::Error::other)
            }
            JobRequest::Build { work, max_output } => self.build_above_installation(&work, source, result, max_output),
            JobRequest::InstallAndBuild { work, max_output } => {
                self.install_and_build(&work, source, result, max_output)
            }
            JobRequest::PackLayer { selection, max_output } => {
                self.zip(&selection.apply(self.storable()?), None, result, max_output)
            }
            JobRequest::InstallMissing { plan, environment } => self.install_missing(&plan, &environment, result),
        }
    }

    /// Removes the links that a mount leaves beside the project. Tools would take them for an enclosing project.
    fn prepare(&self) -> io::Result<()> {
        fs::create_dir_all(&self.project)?;
        for entry in self.above_project().read_dir()? {
            let path = entry?.path();
            if path.read_link().is_ok_and(|target| target.starts_with(&self.project)) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    pub(crate) fn above_project(&self) -> &Path {
        self.project.parent().unwrap_or(&self.project)
    }

    fn plan(&self, form: &SourceForm, source: &[u8], settings: &PlanSettings, result: &mut File) -> io::Result<()> {
        self.unpack(form, source)?;
        let planned = match whisp_plan::plan(&FileTree::folder(&self.project), settings) {
            Ok(plan) => {
                let inputs_digest = Inputs::find(&self.project, &plan.install.inputs)?.digest()?;
                Ok(PlannedSource { plan, inputs_digest })
            }
            Err(refusal) => Err(refusal),
        };
        result.write_all(&serde_json::to_vec(&planned)?)
    }

    /// Leaves only what the steps have added, and the files that are `kept`.
    fn install(&self, work: &Work, source: &[u8], kept: &[PathBuf]) -> io::Result<()> {
        self.unpack(&work.source, source)?;
        let inputs = Inputs::find(&self.project, &work.plan.install.inputs)?;
        inputs.remove_others(kept)?;
        Executor::new(self, &work.plan, &work.environment)?.run(&work.plan.install.steps)?;
        inputs.remove(kept)?;
        files::remove_if_empty(&self.project.join(CACHE_DIR))
    }

    fn build(&self, work: &Work, source: &[u8]) -> io::Result<()> {
        self.unpack(&work.source, source)?;
        files::remove(&self.project.join(BULK_FILE))?;
        Executor::new(self, &work.plan, &work.environment)?.run(&work.plan.build)?;
        // Downloads take memory that packing needs.
        files::remove(&self.home)
    }

    fn install_and_build(&self, work: &Work, source: &[u8], result: &mut File, max: ByteSize) -> io::Result<()> {
        let mut large = LargeOutput::watch(&self.project, work)?;
        if !work.plan.install.steps.is_empty() {
            // Unpacking the source again would not bring the large files back.
            self.install(work, source, work.mounted())?;
        }
        self.build(work, source)?;
        let built = large.take_unmodified(self.storable()?);
        let code = large.write(built, result, max)?;
        self.zip(&code, Some(source), result, max)
    }

    fn build_above_installation(&self, work: &Work, source: &[u8], result: &mut File, max: ByteSize) -> io::Result<()> {
        let has_cache = self.project.join(CACHE_DIR).exists();
        if !work.plan.build.is_empty() {
            files::take_ownership(&self.project, work.mounted())?;
        }
        let mut large = LargeOutput::watch(&self.project, work)?;
        let mut installed = self.storable()?;
        installed.retain(|entry| work.is_installed(entry));
        self.build(work, source)?;
        let built = large.take_unmodified(self.storable()?);
        let (code, omitted) = split(&installed, built, work.plan.app.as_ref());
        let code = large.write(code, result, max)?;
        self.zip(&code, Some(source), result, max)?;
        LayerSelection::append(omitted.map(|omitted| LayerSelection { omitted, has_cache }), result)
    }

    fn install_missing(&self, plan: &BuildPlan, environment: &StepEnvironment, result: &mut File) -> io::Result<()> {
        let uploaded: HashSet<PathBuf> = self.storable()?.into_iter().map(|entry| entry.path).collect();
        let executor = Executor::new(self, plan, environment)?;
        executor.run(&plan.install.steps)?;
        executor.run(&plan.build)?;
        let mut added = self.storable()?;
        added.retain(|entry| !uploaded.contains(&entry.path));
        write_tar(&self.project, &added, result)
    }

    pub(crate) fn unpack(&self, form: &SourceForm, source: &[u8]) -> io::Result<()> {
        if let SourceForm::File(name) = form {
            return files::write(&files::inside(&self.project, name)?, source, 0o644);
        }
        let format = Format::of(source).ok_or_else(|| io::Error::other("the code is neither a zip nor a tar.gz"))?;
        let (bulk, limits) = (self.project.join(BULK_FILE), Limits::of_job());
        if FileList::begins(source) && bulk.exists() {
            archive::extract(Format::Zip, File::open(bulk)?, &self.project, limits).map_err(io::Error::other)?;
        }
        archive::extract(format, Cursor::new(source), &self.project, limits).map_err(io::Error::other)?;
        files::remove(&self.project.join(LIST_ENTRY))
    }

    /// The project without `$WHISP_CACHE`.
    pub(crate) fn storable(&self) -> io::Result<Vec<Entry>> {
        files::walk_where(&self.project, |path| path.as_os_str() != CACHE_DIR)
    }

    pub(crate) fn zip(
        &self,
        entries: &[Entry],
        source: Option<&[u8]>,
        into: &mut File,
        max: ByteSize,
    ) -> io::Result<()> {
        let contents = ZipContents { root: &self.project, entries, source };
        io::copy(&mut contents.to_temporary_file(max)?, into).map(drop)
    }
}
