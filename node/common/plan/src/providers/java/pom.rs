//! Reads the `pom.xml` of a Maven project and of its modules. Parents in a repository are not read.

use quick_xml::{Reader, events::Event};
use whisp_base::text;

use crate::{
    FileTree, PlanRefusal,
    paths::{join, resolve},
};

pub(super) const POM: &str = "pom.xml";
const MAX_MODULES: usize = 200;
const MAX_BYTES: u64 = 1 << 20;
/// Of the names of an element and its ancestors together.
const MAX_PATH_BYTES: usize = 1024;
/// A property may refer to another this many times.
const MAX_REFERENCES: usize = 8;
/// What these sections say does not apply to every build.
const CONDITIONAL: [&str; 2] = ["/project/profiles/", "/project/reporting/"];

pub(super) struct Pom {
    pub dir: String,
    /// The path and text of each element that has text, such as `/project/packaging`.
    values: Vec<(String, String)>,
}

/// The project's own `pom.xml` comes first.
pub(super) struct Reactor(pub Vec<Pom>);

impl Reactor {
    pub fn read(tree: &FileTree) -> Result<Self, PlanRefusal> {
        let (mut poms, mut pending) = (Vec::<Pom>::new(), vec![".".to_owned()]);
        while let Some(dir) = pending.pop() {
            if poms.iter().any(|pom| pom.dir == dir) {
                continue;
            }
            if poms.len() == MAX_MODULES {
                refuse!("the project has more than {MAX_MODULES} Maven modules");
            }
            let pom = Pom::read(tree, dir)?;
            for module in pom.all("/project/modules/module") {
                match resolve(&pom.dir, module.trim_end_matches(POM)).filter(|dir| tree.has(&join(dir, POM))) {
                    Some(dir) => pending.push(dir),
                    None => refuse!("the Maven module `{module}` is not in the folder; deploy the whole project"),
                }
            }
            poms.push(pom);
        }
        Ok(Self(poms))
    }

    /// The first of the elements whose paths end in one of `suffixes` that `pom` has, with a property replaced by its value.
    pub fn value<'a>(&'a self, pom: &'a Pom, suffixes: &[&str]) -> Option<&'a str> {
        let resolved = |mut text: &'a str| {
            for _ in 0..MAX_REFERENCES {
                let Some(name) = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) else {
                    return Some(text).filter(|text| !text.contains("${"));
                };
                let path = format!("/project/properties/{name}");
                text = [pom].into_iter().chain(&self.0).find_map(|pom| pom.all(&path).next())?;
            }
            None
        };
        suffixes.iter().flat_map(|suffix| pom.all(suffix)).find_map(resolved)
    }

    pub fn has(&self, suffix: &str, text: &str) -> bool {
        self.0.iter().any(|pom| pom.has(suffix, text))
    }
}

impl Pom {
    fn read(tree: &FileTree, dir: String) -> Result<Self, PlanRefusal> {
        let file = join(&dir, POM);
        let bytes = tree.head(&file, MAX_BYTES + 1).unwrap_or_default();
        if bytes.len() as u64 > MAX_BYTES {
            refuse!("{file} exceeds the limit of {} MB", MAX_BYTES >> 20);
        }
        // XML may declare another encoding, and all that is read here is ASCII.
        let text = text::scan(&bytes);
        let mut values = values(&text).map_err(|cause| format!("{file} is not valid XML: {cause}"))?;
        values.retain(|(path, _)| !CONDITIONAL.iter().any(|section| path.starts_with(section)));
        Ok(Self { dir, values })
    }

    /// The texts of the elements whose paths end in `suffix`.
    pub fn all(&self, suffix: &str) -> impl Iterator<Item = &str> {
        self.values.iter().filter(move |(path, _)| path.ends_with(suffix)).map(|(_, text)| text.as_str())
    }

    pub fn has(&self, suffix: &str, text: &str) -> bool {
        self.all(suffix).any(|other| other == text)
    }

    pub fn has_plugin(&self, artifact: &str) -> bool {
        self.has("/project/build/plugins/plugin/artifactId", artifact)
    }
}

fn values(xml: &str) -> Result<Vec<(String, String)>, String> {
    let mut reader = Reader::from_str(xml);
    let (mut values, mut path, mut text) = (Vec::new(), String::new(), String::new());
    loop {
        let event = reader.read_event().map_err(|error| {
            let line = 1 + xml.bytes().take(reader.error_position() as usize).filter(|byte| *byte == b'\n').count();
            format!("{error} at line {line}")
        })?;
        match event {
            Event::Start(element) => {
                path = format!("{path}/{}", String::from_utf8_lossy(element.local_name().as_ref()));
                text.clear();
                if path.len() > MAX_PATH_BYTES {
                    return Err("its elements are nested too deeply".to_owned());
                }
            }
            Event::Text(part) => text += &String::from_utf8_lossy(&part),
            Event::CData(part) => text += &String::from_utf8_lossy(&part),
            Event::End(_) => {
                if !text.trim().is_empty() {
                    values.push((path.clone(), text.trim().to_owned()));
                }
                text.clear();
                path.truncate(path.rfind('/').unwrap_or(0));
            }
            Event::Eof if path.is_empty() => return Ok(values),
            Event::Eof => return Err(format!("it ends inside {path}")),
            _ => {}
        }
    }
}
