//! Chooses the packages of a toolchain, with rattler's solver.

use std::time::Duration;

use protocol::toolchain::{
    CondaPackage,
    worker::{Solution, SolveRequest},
};
use rattler_conda_types::{
    GenericVirtualPackage, MatchSpec, PackageRecord, ParseStrictness, RepoDataRecord,
    package::{BuildString, DistArchiveIdentifier},
};
use rattler_solve::{SolverImpl, SolverTask, resolvo::Solver};
use url::Url;

use crate::index::{Index, IndexEntry, name_in_spec};

const SOLVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Of the solver's explanation.
const MAX_REASON_CHARS: usize = 600;

/// Fails with the reason why the first version cannot be installed, if none can.
pub(crate) fn solve(
    index: &Index<'_>,
    request: &SolveRequest,
    host: &[GenericVirtualPackage],
) -> Result<Solution, String> {
    let mut reasons = Vec::new();
    for version in &request.versions {
        match solve_version(index, request, version, host) {
            Ok(packages) => return Ok(Solution { version: version.clone(), packages }),
            Err(reason) => reasons.push(reason),
        }
    }
    Err(reasons.into_iter().next().unwrap_or_default())
}

/// `python` is the series of the interpreter, if the `specs` need one.
pub(crate) fn solve_programs(
    index: &Index<'_>,
    specs: &[String],
    python: Option<&str>,
    host: &[GenericVirtualPackage],
) -> Result<Vec<CondaPackage>, String> {
    let mut names: Vec<String> = specs.iter().map(|spec| name_in_spec(spec).to_owned()).collect();
    if let Some(unknown) = names.iter().find(|name| index.versions(name).is_empty()) {
        return Err(format!("the channel has no package {unknown}"));
    }
    names.push("pip".to_owned());
    names.sort();
    names.dedup();
    let series = python.map(|series| format!("{series}.")).unwrap_or_default();
    let is_wanted = |entry: &IndexEntry<'_>| entry.name() != "python" || entry.version().starts_with(&series);
    let records: Vec<_> = index.closure(&names, &is_wanted).into_iter().filter_map(parse).collect();
    let packages = choose(&records, specs, host)?;
    if python.is_none() || packages.iter().all(|package| package.version_of("python").is_none()) {
        return Ok(packages);
    }
    choose(&records, &[specs, &["pip".to_owned()]].concat(), host)
}

fn solve_version(
    index: &Index<'_>,
    request: &SolveRequest,
    version: &str,
    host: &[GenericVirtualPackage],
) -> Result<Vec<CondaPackage>, String> {
    let is_provided = |name: &str| request.without.iter().any(|provided| provided == name);
    let is_wanted = |entry: &IndexEntry<'_>| match entry.name() {
        name if name == request.package => entry.version() == version,
        name => !is_provided(name),
    };
    let names = [std::slice::from_ref(&request.package), &request.with].concat();
    let mut records: Vec<_> = index.closure(&names, &is_wanted).into_iter().filter_map(parse).collect();
    for record in &mut records {
        record.package_record.depends.retain(|spec| !is_provided(name_in_spec(spec)));
    }
    choose(&records, &names, host)
}

fn choose(
    records: &[RepoDataRecord],
    specs: &[String],
    host: &[GenericVirtualPackage],
) -> Result<Vec<CondaPackage>, String> {
    let specs = specs.iter().map(|spec| MatchSpec::from_str(spec, ParseStrictness::Lenient));
    let task = SolverTask {
        specs: specs.collect::<Result<_, _>>().map_err(|error| error.to_string())?,
        virtual_packages: host.to_vec(),
        timeout: Some(SOLVE_TIMEOUT),
        ..SolverTask::from_iter([records])
    };
    let solved = Solver.solve(task).map_err(|error| on_one_line(&error.to_string()))?;
    let mut packages: Vec<_> = solved.records.iter().filter_map(pin).collect();
    packages.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(packages)
}

/// The solver draws its explanation as a tree.
fn on_one_line(explanation: &str) -> String {
    let words: Vec<_> = explanation.split_whitespace().filter(|word| word.is_ascii()).collect();
    words.join(" ").chars().take(MAX_REASON_CHARS).collect()
}

/// `None` for a record that must not be chosen: a malformed one, one without a hash, or an unusual Python.
fn parse(entry: &IndexEntry<'_>) -> Option<RepoDataRecord> {
    let mut package_record: PackageRecord = serde_json::from_str(entry.record.get()).ok()?;
    entry.subdir.clone_into(&mut package_record.subdir);
    let is_pinnable = package_record.sha256.is_some() && package_record.size.is_some();
    if !is_pinnable || entry.name() == "python" && !is_standard_python(package_record.build.as_str()) {
        return None;
    }
    let identifier = DistArchiveIdentifier::try_from_filename(&entry.file)?;
    // The solver only tells records apart by it.
    let url = Url::parse(&format!("channel:/{}/{}", entry.subdir, entry.file)).ok()?;
    Some(RepoDataRecord { package_record, identifier, url, channel: None })
}

/// PyPI's usual wheels fit neither free-threaded builds (`cp313t`) nor other implementations.
fn is_standard_python(build: &str) -> bool {
    !build.ends_with('t') && !["pypy", "graalpy", "debug"].iter().any(|variant| build.contains(variant))
}

fn pin(record: &RepoDataRecord) -> Option<CondaPackage> {
    let package = &record.package_record;
    let path = format!("{}/{}", package.subdir, record.identifier.to_file_name());
    Some(CondaPackage { path, sha256: hex::encode(package.sha256.as_ref()?), size: package.size? })
}

/// What this host provides. The processor counts as its family's baseline, because other nodes run the result too.
pub(crate) fn host_packages() -> Vec<GenericVirtualPackage> {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy();
    let kernel: Vec<_> = release.split(|c: char| !c.is_ascii_digit()).take(2).collect();
    let packages = [
        virtual_package("__unix", "0", "0"),
        virtual_package("__linux", &kernel.join("."), "0"),
        virtual_package("__archspec", "1", std::env::consts::ARCH),
        glibc_version().and_then(|version| virtual_package("__glibc", version, "0")),
    ];
    packages.into_iter().flatten().collect()
}

fn virtual_package(name: &str, version: &str, build: &str) -> Option<GenericVirtualPackage> {
    let build_string = BuildString::new_unchecked(build);
    Some(GenericVirtualPackage { name: name.parse().ok()?, version: version.parse().ok()?, build_string })
}

#[cfg(target_env = "gnu")]
fn glibc_version() -> Option<&'static str> {
    // SAFETY: glibc returns a static C string.
    unsafe { std::ffi::CStr::from_ptr(libc::gnu_get_libc_version()) }.to_str().ok()
}

#[cfg(not(target_env = "gnu"))]
fn glibc_version() -> Option<&'static str> {
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const RECORDS: [(&str, &[&str]); 9] = [
        ("torch-2.0-0", &["python"]),
        ("python-3.14.0-0_cp314", &["__glibc >=2.40"]),
        ("python-3.13.1-0_cp313", &["lib-z>=1,<2", "__glibc >=2.17"]),
        ("python-3.13.2-0_cp313t", &[]),
        ("lib-z-1.3-0", &[]),
        ("lib-z-2.0-0", &[]),
        ("pip-25.0-0", &["python >=3.9"]),
        ("maven-3.9.0-0", &["openjdk"]),
        ("openjdk-25-0", &["lib-z"]),
    ];

    fn index() -> Index<'static> {
        let mut repodata = json!({ "packages": { "lib-z-1.4-0.tar.bz2": { "depends": 7 } } });
        for (file, depends) in RECORDS {
            let parts: Vec<_> = file.rsplitn(3, '-').collect();
            repodata["packages.conda"][format!("{file}.conda")] = json!({
                "name": parts[2], "version": parts[1], "build": parts[0], "build_number": 0,
                "depends": depends, "sha256": "ab".repeat(32), "size": 1,
            });
        }
        let text: &'static str = repodata.to_string().leak();
        let mut index = Index::default();
        index.add_repodata("noarch", text.as_bytes()).unwrap();
        index
    }

    #[test]
    fn programs_get_python_and_pip_only_if_they_need_them() {
        let host = [virtual_package("__glibc", "2.40", "0").unwrap()];
        let solved = |spec: &str| {
            let packages = solve_programs(&index(), &[spec.to_owned()], Some("3.13"), &host)?;
            Ok::<_, String>(packages.into_iter().map(|package| package.path).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(solved("lib-z=1").unwrap(), "noarch/lib-z-1.3-0.conda");
        assert!(solved("torch").unwrap().contains("pip-25.0-0.conda noarch/python-3.13.1-"));
        assert!(solved("lib-z>2").unwrap_err().contains("lib-z >2"));
        assert_eq!(solved("absent").unwrap_err(), "the channel has no package absent");
    }

    fn solved(package: &str, versions: &[&str], with: &[&str], without: &[&str]) -> Result<String, String> {
        let [versions, with, without] =
            [versions, with, without].map(|list| list.iter().map(ToString::to_string).collect());
        let request = SolveRequest { index: "".into(), package: package.to_owned(), versions, with, without };
        let solution = solve(&index(), &request, &[virtual_package("__glibc", "2.36", "0").unwrap()])?;
        Ok(solution.packages.into_iter().map(|package| package.path).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_first_standard_build_that_fits_the_host_is_chosen() {
        let packages = solved("python", &["3.14.0", "3.13.2", "3.13.1"], &["pip"], &[]).unwrap();
        assert_eq!(packages, "noarch/lib-z-1.3-0.conda noarch/pip-25.0-0.conda noarch/python-3.13.1-0_cp313.conda");
        let reason = solved("python", &["3.14.0"], &[], &[]).unwrap_err();
        assert!(reason.contains("__glibc >=2.40"), "{reason}");
    }

    #[test]
    fn maven_comes_without_a_jdk() {
        assert_eq!(solved("maven", &["3.9.0"], &[], &["openjdk"]).unwrap(), "noarch/maven-3.9.0-0.conda");
    }
}
