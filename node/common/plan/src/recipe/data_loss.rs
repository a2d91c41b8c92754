//! Finds the data that an app would keep in its container, and so lose.

use protocol::app::Form;

use super::{implied_volumes, volumes};
use crate::{
    BuildPlan, FileTree,
    sqlite::{self, Variables},
};

/// What shows where an app keeps its data.
pub struct DataSigns<'a> {
    /// The files that the app is made from.
    pub code: &'a FileTree,
    /// The project as its author has it, with its Dockerfile and Compose files.
    pub project: &'a FileTree,
    /// The chosen Dockerfile, in `project`.
    pub dockerfile: Option<&'a str>,
    pub image_volumes: &'a [String],
    pub variables: &'a Variables,
}

impl DataSigns<'_> {
    /// A clause that says which data the app of `plan` would lose.
    pub fn lost_data(&self, plan: &BuildPlan) -> Option<String> {
        let Self { code, project, dockerfile, image_volumes, variables } = *self;
        if plan.form() == Some(Form::Static) {
            return None;
        }
        if let Some(sign) = sqlite::sign_of_writes(code, plan, variables) {
            return Some(format!("the app writes an SQLite file ({sign})"));
        }
        let are_unused = || {
            sqlite::uses_server(code, variables) && volumes::has_only_sqlite_volumes(project, dockerfile, image_volumes)
        };
        let expected = volumes::expected_volumes(project, dockerfile, image_volumes).filter(|_| !are_unused());
        expected.or_else(|| implied_volumes::kept_files(code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Files, tree};

    const OPEN: &str = "import sqlite3\ndb = sqlite3.connect('shop.db')\n";
    const INSERT: &str = "db.execute('INSERT INTO orders VALUES (1)')\n";
    const DJANGO: &str = "INSTALLED_APPS = ['django.contrib.sessions']\n\
        DATABASES = {'default': {\n'ENGINE': 'django.db.backends.sqlite3',\n'NAME': TOP / 'db.sqlite3',\n}}\n";

    fn lost(files: Files<'_>, variables: &[(&str, Option<&str>)]) -> Option<String> {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect();
        let tree = &tree(files);
        let signs =
            DataSigns { code: tree, project: tree, dockerfile: None, image_volumes: &[], variables: &variables };
        signs.lost_data(&BuildPlan::server("native", "python app.py", ""))
    }

    #[test]
    fn only_a_written_sqlite_file_is_lost() {
        for (code, is_lost) in [
            (format!("{OPEN}{INSERT}"), true),
            (format!("{OPEN}cache = sqlite3.connect(':memory:')\n{INSERT}"), true),
            (format!("{OPEN}old = sqlite3.connect('file:a.db?mode=ro', uri=True)\n{INSERT}"), true),
            ("from sqlalchemy import *\ncreate_engine('sqlite:///a.db')\nsession.commit()".to_owned(), true),
            (DJANGO.to_owned(), true),
            (format!("{OPEN}db.execute('SELECT * FROM cities')\ndigest.update(b'')"), false),
            (format!("{OPEN}# {INSERT}"), false),
            (format!("import sqlite3\nsqlite3.connect(\n  'file:a.db?mode=ro', uri=True)\n{INSERT}"), false),
            (format!("import sqlite3\nNAME = ':memory:'\ndb = sqlite3.connect(NAME)\n{INSERT}"), false),
            (DJANGO.replace("TOP / 'db.sqlite3'", "':memory:'"), false),
            (format!("import psycopg\n{INSERT}"), false),
        ] {
            assert_eq!(lost(&[("app.py", &code)], &[]).is_some(), is_lost, "{code}");
        }
    }

    #[test]
    fn each_language_shows_its_writes() {
        let package = ("package.json", r#"{"dependencies": {"better-sqlite3": "12"}}"#);
        let module = ("go.mod", "require modernc.org/sqlite v1.0.0");
        let go = "package main\nimport _ \"modernc.org/sqlite\"\nsql.Open(\"sqlite\", \"a.db\")\n";
        for (manifest, path, code, is_lost) in [
            (package, "a.js", format!("new Database('a.db')\n{INSERT}"), true),
            (package, "a.js", format!("new Database('a.db', {{\n readonly: true }})\n{INSERT}"), false),
            (package, "src/a/b/c.ts", "import { drizzle } from 'drizzle-orm'\ndb.insert(a)".to_owned(), true),
            (module, "main.go", format!("{go}{INSERT}"), true),
            (module, "main.go", go.to_owned(), false),
        ] {
            assert_eq!(lost(&[manifest, (path, &code)], &[]).is_some(), is_lost, "{code}");
        }
    }

    #[test]
    fn the_script_that_fills_a_bundled_database_is_not_the_app() {
        let script = format!("{OPEN}{INSERT}");
        for (app, is_lost) in [(OPEN, false), ("from build_db import add", true)] {
            assert_eq!(lost(&[("app.py", app), ("build_db.py", &script)], &[]).is_some(), is_lost, "{app}");
        }
    }

    #[test]
    fn django_loses_nothing_once_it_reads_the_url_of_a_server() {
        let reading = format!("{DJANGO}DATABASES['default'].update(dj_database_url.config())");
        let (path, secret) = ("shop/shop/settings/base.py", [("DATABASE_URL", None)]);
        assert_eq!(lost(&[(path, &reading)], &secret), None);
        assert!(lost(&[(path, &reading)], &[]).is_some());
        assert!(lost(&[(path, DJANGO)], &secret).is_some());
    }

    #[test]
    fn volumes_and_other_stores_in_files_are_lost() {
        let field = "photo = models.ImageField()";
        for (file, text, is_lost) in [
            ("Dockerfile", "FROM a\nVOLUME /data", true),
            ("Dockerfile", "FROM a\nVOLUME /tmp /app/logs", false),
            ("a.py", "db = TinyDB('a.json')", true),
            ("a.py", "db = TinyDB(storage=MemoryStorage)", false),
            ("a.py", field, true),
            ("a.py", &format!("{field}\n'storages.backends.s3.S3Storage'"), false),
            ("a.js", "multer({ dest: '/tmp' })", false),
        ] {
            assert_eq!(lost(&[(file, text)], &[]).is_some(), is_lost, "{text}");
        }
    }
}
