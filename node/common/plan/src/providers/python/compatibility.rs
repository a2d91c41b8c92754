//! What is known about popular packages. Most projects pin a few of them and name no version of Python, so the pins are
//! the only record of the environment in which the project worked.

use std::ops::Range;

use super::dependencies::{Dependencies, Versions, normalize};
use crate::version::components;

/// Releases of a package, each with a minor version of Python 3, oldest first.
type History = (&'static str, &'static [(&'static str, u64)]);

/// From each release on, the package requires at least that Python.
const OLDEST_PYTHON: &[History] = &[
    ("asgiref", &[("3.9", 9)]),
    ("audioop-lts", &[("0", 13)]),
    ("click", &[("8.2", 10)]),
    ("contourpy", &[("1.2", 9), ("1.3.1", 10), ("1.3.3", 11)]),
    ("django", &[("5", 10), ("6", 12)]),
    ("flask", &[("3.1", 9)]),
    ("gradio", &[("5", 10)]),
    ("ipython", &[("8.13", 9), ("8.19", 10), ("9", 11)]),
    ("markupsafe", &[("3", 9)]),
    ("matplotlib", &[("3.8", 9), ("3.10", 10), ("3.11", 11)]),
    ("networkx", &[("3.2", 9), ("3.3", 10), ("3.5", 11)]),
    ("numpy", &[("1.25", 9), ("2.1", 10), ("2.3", 11), ("2.5", 12)]),
    ("pandas", &[("2.1", 9), ("3", 11)]),
    ("pillow", &[("11", 9), ("12", 10)]),
    ("pydantic", &[("2.11", 9)]),
    ("python-dotenv", &[("1.1", 9)]),
    ("requests", &[("2.32.5", 9)]),
    ("scikit-learn", &[("1.4", 9), ("1.7", 10), ("1.8", 11)]),
    ("scipy", &[("1.11", 9), ("1.14", 10), ("1.16", 11), ("1.18", 12)]),
    ("streamlit", &[("1.41", 9), ("1.51", 10)]),
    ("urllib3", &[("2.3", 9)]),
    ("uvicorn", &[("0.34", 9)]),
    ("werkzeug", &[("3.1", 9)]),
];

/// Before each release, the package has no wheels for, or does not run on, any later Python than that.
const NEWEST_PYTHON: &[History] = &[
    ("aiohttp", &[("3.8.3", 10), ("3.9", 11), ("3.10.5", 12)]),
    ("asyncpg", &[("0.24", 9), ("0.27", 10), ("0.29", 11), ("0.30", 12)]),
    ("backports-zoneinfo", &[("1", 8)]),
    ("cffi", &[("1.14.3", 8), ("1.15", 9), ("1.15.1", 10), ("1.16", 11), ("1.17", 12), ("2", 13)]),
    ("django", &[("2.1", 9), ("3.2.9", 10), ("4.1", 11), ("5.2.8", 13)]),
    ("eventlet", &[("0.33", 9), ("0.34", 11)]),
    ("flask", &[("2.3", 13)]),
    ("gevent", &[("20.9", 8), ("21.8", 9), ("22.8", 10), ("23.7", 11), ("24.10", 12)]),
    ("greenlet", &[("0.4.17", 8), ("1.1", 9), ("1.1.3", 10), ("3", 11), ("3.1", 12), ("3.2.4", 13)]),
    ("grpcio", &[("1.33", 8), ("1.41", 9), ("1.49.1", 10), ("1.59", 11), ("1.66.2", 12)]),
    ("httptools", &[("0.1.2", 8), ("0.3", 9), ("0.5", 10), ("0.6.1", 11), ("0.6.2", 12)]),
    ("jinja2", &[("2.10.2", 9)]),
    ("lxml", &[("4.5.2", 8), ("4.6.3", 9), ("4.9.1", 10), ("4.9.3", 11), ("5.3", 12)]),
    ("matplotlib", &[("3.3.3", 8), ("3.5", 9), ("3.6", 10), ("3.7.3", 11), ("3.9.2", 12)]),
    ("numpy", &[("1.19.3", 8), ("1.21.2", 9), ("1.23.2", 10), ("1.26", 11), ("2.1", 12), ("2.3.2", 13)]),
    ("pandas", &[("1.1.3", 8), ("1.3.3", 9), ("1.5", 10), ("2.1.1", 11), ("2.2.3", 12), ("2.3.3", 13)]),
    ("pillow", &[("8", 8), ("8.3.2", 9), ("9.2", 10), ("10", 11), ("10.4", 12), ("11.3", 13)]),
    ("psycopg2", &[("2.9.5", 10), ("2.9.10", 12)]),
    ("psycopg2-binary", &[("2.8.6", 8), ("2.9.1", 9), ("2.9.5", 10), ("2.9.9", 11), ("2.9.10", 12), ("2.9.11", 13)]),
    ("pyarrow", &[("3", 8), ("6", 9), ("10.0.1", 10), ("14", 11), ("18", 12), ("22", 13)]),
    ("pydantic", &[("1.10", 10), ("1.10.17", 11), ("2.8", 12), ("2.12", 13)]),
    ("pyyaml", &[("6", 9), ("6.0.1", 11)]),
    ("scikit-learn", &[("0.24", 8), ("1.0.2", 9), ("1.1.3", 10), ("1.3.1", 11), ("1.5.2", 12), ("1.7.2", 13)]),
    ("scipy", &[("1.5.4", 8), ("1.7.2", 9), ("1.9.2", 10), ("1.11.2", 11), ("1.14.1", 12), ("1.16.1", 13)]),
    ("six", &[("1.16", 11)]),
    ("sqlalchemy", &[("2.0.31", 12)]),
    ("typed-ast", &[("1.4.1", 8), ("1.5", 9)]),
    ("urllib3", &[("1.23", 9), ("1.26.5", 11)]),
    ("uvloop", &[("0.15", 8), ("0.16", 9), ("0.17", 10), ("0.18", 11), ("0.21", 12)]),
];

/// Before that release, the package accepts versions of its dependencies with which it cannot be imported.
const MISSING_CONSTRAINTS: [(&str, &str, &[&str]); 8] = [
    ("flask", "1.1.3", &["jinja2<3.1", "itsdangerous<2.1", "werkzeug<2.1"]),
    ("flask", "2", &["markupsafe<2.1"]),
    ("flask", "2.2.4", &["werkzeug<3"]),
    ("flask-sqlalchemy", "3", &["sqlalchemy<2"]),
    ("gunicorn", "21", &[SETUPTOOLS]),
    ("pandas", "2.1.2", &["numpy<2"]),
    ("scikit-learn", "1.3.1", &["numpy<2"]),
    ("streamlit", "1.20", &["altair<5"]),
];

/// The releases in each range are older than any supported Python, and have no wheels for one or fail on it. The end of
/// the range replaces them.
const OBSOLETE: [(&str, Range<&str>); 7] = [
    ("markupsafe", "1.0".."1.1.1"),
    ("numpy", "0".."1.17.3"),
    ("pandas", "0".."0.25.3"),
    ("psycopg2", "0".."2.8.4"),
    ("psycopg2-binary", "0".."2.8.4"),
    ("scipy", "0".."1.3.2"),
    ("werkzeug", "0.15".."0.15.5"),
];

/// Before that release, the package imports `pkg_resources` or `distutils`.
const SETUPTOOLS_USERS: [(&str, &str); 6] = [
    ("apscheduler", "3.10.2"),
    ("django-widget-tweaks", "1.5"),
    ("djangorestframework-simplejwt", "5.3.1"),
    ("drf-yasg", "1.21.7"),
    ("gunicorn", "21"),
    ("razorpay", "2"),
];
/// The releases that still have `pkg_resources`.
pub(super) const SETUPTOOLS: &str = "setuptools<81";

/// Packages of other systems, an artifact of Debian's `pip freeze`, and parts of the standard library.
const UNINSTALLABLE: [&str; 17] = [
    "collections",
    "csv",
    "json",
    "math",
    "os",
    "pickle",
    "pkg-resources",
    "pypiwin32",
    "python-magic-bin",
    "pywin32",
    "pywinpty",
    "random",
    "re",
    "sqlite3",
    "sys",
    "twisted-iocpsupport",
    "windows-curses",
];

/// A limit on the minor version of Python 3.
pub(super) struct Bound {
    pub minor: u64,
    pub reason: String,
}

/// The oldest and the newest Python that suit the pinned packages.
pub(super) fn python_bounds(dependencies: &Dependencies) -> (Option<Bound>, Option<Bound>) {
    let pinned = |(name, releases): &History| Some((*name, pin(&dependencies.versions, name)?, *releases));
    let oldest = OLDEST_PYTHON.iter().filter_map(pinned).filter_map(|(name, version, releases)| {
        let (_, minor) = *releases.iter().rfind(|(release, _)| !is_before(version, release))?;
        Some(Bound { minor, reason: format!("{name} {version} needs Python 3.{minor} or later") })
    });
    let newest = NEWEST_PYTHON.iter().filter_map(pinned).filter_map(|(name, version, releases)| {
        let (_, minor) = *releases.iter().find(|(release, _)| is_before(version, release))?;
        Some(Bound { minor, reason: format!("{name} {version} is made for Python up to 3.{minor}") })
    });
    let locked = dependencies
        .newest_python
        .map(|minor| Bound { minor, reason: format!("the lockfile has wheels for Python up to 3.{minor}") });
    (oldest.max_by_key(|bound| bound.minor), locked.into_iter().chain(newest).min_by_key(|bound| bound.minor))
}

/// Constraints on packages that the project does not pin, each with the pinned package that needs it.
pub(super) fn constraints(versions: &Versions) -> Vec<(&'static str, String)> {
    let package_of = |constraint: &'static str| constraint.split('<').next().unwrap_or(constraint);
    let mut found: Vec<(&'static str, String)> = Vec::new();
    for (name, release, constraints) in MISSING_CONSTRAINTS {
        let Some(version) = pin(versions, name).filter(|version| is_before(version, release)) else { continue };
        for constraint in constraints {
            let package = package_of(constraint);
            if pin(versions, package).is_none() && found.iter().all(|(other, _)| package_of(other) != package) {
                found.push((constraint, format!("{name} {version}")));
            }
        }
    }
    found
}

/// The pin to install instead of `requirement`, if that is an obsolete one without a marker or hash.
pub(super) fn successor(requirement: &str) -> Option<String> {
    let pin = pattern!(r"^([\w.-]+) *== *([0-9.]+)$").captures(requirement)?;
    let (name, releases) = OBSOLETE.into_iter().find(|(name, _)| *name == normalize(&pin[1]))?;
    (!is_before(&pin[2], releases.start) && is_before(&pin[2], releases.end))
        .then(|| format!("{name}=={}", releases.end))
}

pub(super) fn needs_pkg_resources(versions: &Versions) -> bool {
    SETUPTOOLS_USERS
        .into_iter()
        .any(|(name, release)| pin(versions, name).is_some_and(|version| is_before(version, release)))
}

pub(super) fn is_uninstallable(name: &str) -> bool {
    UNINSTALLABLE.contains(&name) || name.starts_with("pyobjc")
}

fn pin<'a>(versions: &'a Versions, name: &str) -> Option<&'a str> {
    versions.get(name)?.as_deref()
}

/// The pin `1.2.*` arrives as `1.2.`, and stands for the last such release.
fn is_before(version: &str, release: &str) -> bool {
    let mut numbers = components(version);
    numbers.extend(version.ends_with('.').then_some(u64::MAX));
    numbers < components(release)
}
