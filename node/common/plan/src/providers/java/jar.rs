//! Reads what a finished jar says about how it runs.

use crate::{FileTree, paths::file_name};

const MAX_JAR_BYTES: u64 = 256 << 20;
/// A class file's major version exceeds its Java release by this.
const CLASS_VERSION_OFFSET: u16 = 44;

pub(super) struct Jar {
    pub main_class: String,
    /// The Java release that its main classes were compiled for.
    pub release: Option<u16>,
    /// The paths of other jars, relative to this one's directory.
    pub class_path: Vec<String>,
    pub has_sqlite: bool,
}

impl Jar {
    /// `None` unless `java -jar` can run `path`.
    pub fn read(tree: &FileTree, path: &str) -> Option<Self> {
        let jar = FileTree::zip(tree.head(path, MAX_JAR_BYTES)?).ok()?;
        // A line that starts with a space continues the one before.
        let manifest = jar.read("META-INF/MANIFEST.MF")?.replace("\r\n", "\n").replace("\n ", "");
        let attribute = |name: &str| manifest.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
        let release = |(name, dir): (&str, &str)| {
            let head = jar.head(&format!("{dir}/{}.class", attribute(name)?.replace('.', "/")), 8)?;
            u16::from_be_bytes(head.get(6..)?.try_into().ok()?).checked_sub(CLASS_VERSION_OFFSET)
        };
        let classes = [("Main-Class:", "."), ("Start-Class:", "BOOT-INF/classes"), ("Start-Class:", "WEB-INF/classes")];
        let libraries = jar.entries("BOOT-INF/lib");
        Some(Self {
            main_class: attribute("Main-Class:")?.to_owned(),
            release: classes.into_iter().filter_map(release).max(),
            class_path: attribute("Class-Path:").unwrap_or_default().split_whitespace().map(str::to_owned).collect(),
            has_sqlite: jar.is_dir("org/sqlite") || libraries.iter().any(|it| file_name(it).starts_with("sqlite-jdbc")),
        })
    }
}
