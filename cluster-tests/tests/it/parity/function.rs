//! The functions under test.

use std::{fs, process::Command};

use cluster_tests::archive::{Zip, input, input_text};
use serde_json::{Value, json};

use super::optimization::Optimization;

pub const MEMORY_MB: u64 = 256;

const JAVA_PLUG_IN: &str = r#"package plugins;
    public class Tax implements java.util.function.Supplier<String> { public String get() { return "tax"; } }"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    NodeJs,
    /// Only a built function on Node.js 22 or later has a compile cache.
    BuiltNodeJs,
    Python,
    /// Its top level opens the connection that its calls use.
    PythonWithConnection,
    /// Its top level opens the SQLite file that its calls write.
    PythonWithDatabase,
    /// Its top level writes a file of 110 MB, and loads it.
    PythonWithDownload,
    Java,
}

impl Function {
    pub fn kind(self) -> &'static str {
        match self {
            Self::NodeJs => "nodejs:default",
            Self::BuiltNodeJs => "nodejs:22",
            Self::Python | Self::PythonWithConnection | Self::PythonWithDatabase | Self::PythonWithDownload => {
                "python:default"
            }
            Self::Java => "java:17",
        }
    }

    /// What a call allocates to come near the limit of its container or heap.
    pub fn spare_megabytes(self) -> u64 {
        match self {
            Self::NodeJs | Self::BuiltNodeJs => 180,
            Self::Python | Self::PythonWithConnection | Self::PythonWithDatabase => 200,
            Self::PythonWithDownload => 105,
            Self::Java => 130,
        }
    }

    /// Whether its top level leaves something that forks must not share.
    pub fn prevents_forks(self) -> bool {
        matches!(self, Self::PythonWithConnection | Self::PythonWithDatabase)
    }

    /// The body of its `PUT`.
    pub fn definition(self, optimization: Option<Optimization>) -> Value {
        let uses_cache = matches!(optimization, Some(Optimization::CompileCache | Optimization::ClassArchive));
        let mut variables = vec![("GREETING", "hello"), ("WHISP_COMPILE_CACHE", if uses_cache { "1" } else { "0" })];
        let mut annotations = vec![("provide-api-key", json!(true))];
        annotations.extend((optimization == Some(Optimization::Fork)).then_some(("fork", json!(true))));
        match self {
            Self::NodeJs | Self::Python | Self::Java => {}
            Self::BuiltNodeJs => {
                variables.push(("NODE_DEBUG_NATIVE", "COMPILE_CACHE"));
                annotations.push(("whisp-build", json!({ "command": "true" })));
            }
            Self::PythonWithConnection => variables.push(("TOP_LEVEL", "connection")),
            Self::PythonWithDatabase => variables.push(("TOP_LEVEL", "database")),
            Self::PythonWithDownload => variables.push(("TOP_LEVEL", "download")),
        }
        let variables = variables.iter().map(|(key, value)| json!({ "key": key, "value": value, "init": true }));
        let annotations = annotations.iter().map(|(key, value)| json!({ "key": key, "value": value }));
        json!({
            "exec": { "kind": self.kind(), "code": self.archive().code() },
            "limits": { "memory": MEMORY_MB },
            "parameters": Value::from_iter(variables),
            "annotations": Value::from_iter(annotations),
        })
    }

    fn archive(self) -> Zip {
        let zip = Zip::default().file("data.txt", 0o644, "a resource");
        match self {
            Self::NodeJs | Self::BuiltNodeJs => zip.file("index.js", 0o644, input_text("parity/probes.js")).file(
                "plugins/tax.js",
                0o644,
                "exports.name = 'tax';",
            ),
            Self::Python | Self::PythonWithConnection | Self::PythonWithDatabase | Self::PythonWithDownload => zip
                .file("__main__.py", 0o644, input_text("parity/probes.py"))
                .file("plugins/tax.py", 0o644, "NAME = 'tax'"),
            Self::Java => zip
                .file("Probes.java", 0o644, input_text("parity/Probes.java"))
                .file("Library.class", 0o644, compiled_library())
                .file("plugins/Tax.java", 0o644, JAVA_PLUG_IN)
                .file("META-INF/services/java.util.function.Supplier", 0o644, "plugins.Tax"),
        }
    }
}

fn compiled_library() -> Vec<u8> {
    let classes = tempfile::tempdir().unwrap();
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "--release", "11", "-d"]).arg(classes.path());
    assert!(javac.arg(input("parity/Library.java")).status().unwrap().success());
    fs::read(classes.path().join("Library.class")).unwrap()
}
