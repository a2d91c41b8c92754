//! Dask's distributed scheduler, with one worker process per core.

use std::{env, fs, path::Path};

use anyhow::{Context, ensure};

use crate::process::clean_command;

pub(crate) struct DaskRun {
    pub version: String,
    pub items_per_second: f64,
}

pub(crate) fn map_noops(folder: &Path, cores: u32, items: u32) -> anyhow::Result<DaskRun> {
    let python = env::var_os("DASK_PYTHON").context("DASK_PYTHON is not set; `./dev bench map` installs Dask")?;
    let script = folder.join("dask_map.py");
    fs::write(&script, include_str!("dask_map.py"))?;
    let output = clean_command(python, folder).arg(script).args([cores.to_string(), items.to_string()]).output()?;
    ensure!(output.status.success(), "Dask failed: {}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout)?;
    let (version, seconds) = printed.trim().split_once(' ').context("Dask printed no time")?;
    Ok(DaskRun { version: version.to_owned(), items_per_second: f64::from(items) / seconds.parse::<f64>()? })
}
