//! Refuses an app that would lose its data, or run without something that its project declares.

use whisp_client::image::ImageSource;
use whisp_plan::{
    FileTree,
    recipe::{Cure, DataSigns, Omission},
    sqlite::Variables,
};

use super::schedule;
use crate::{bundle::Bundle, host::Host};

/// What an app has after a deployment, besides its bundle.
pub(crate) struct Surroundings<'a> {
    pub variables: &'a Variables,
    pub is_new: bool,
    pub has_schedule: bool,
}

impl Bundle {
    /// # Errors
    /// The cause and the next step. It names every omission, so that one attempt shows them all.
    pub fn check_complete(&self, surroundings: &Surroundings<'_>) -> Result<(), String> {
        let is_cured = |omission: &&Omission| match &omission.unless {
            Cure::Nothing => false,
            Cure::Variable(name) => surroundings.variables.contains_key(name),
            Cure::Schedule => surroundings.has_schedule,
            Cure::Existence => !surroundings.is_new,
        };
        let omissions = self.omissions.iter().filter(|it| !is_cured(it)).map(|omission| omission.message.clone());
        let causes: Vec<String> = self.data_loss(surroundings.variables).into_iter().chain(omissions).collect();
        if causes.is_empty() { Ok(()) } else { Err(causes.join(". Also, ")) }
    }

    /// Whether the stored app `name` has a schedule. The host is asked only if that decides a refusal.
    pub fn has_stored_schedule(&self, host: &Host, name: &str) -> Result<bool, whisp_client::Error> {
        let matters = self.omissions.iter().any(|omission| omission.unless == Cure::Schedule);
        Ok(matters && !schedule::read(host, name)?.is_empty())
    }

    fn data_loss(&self, variables: &Variables) -> Option<String> {
        if self.source.temporary_data {
            return None;
        }
        let (folder, empty) = (FileTree::folder(&self.source.path), FileTree::empty());
        let (code, project) = if self.source.is_from_path() { (&self.tree, &folder) } else { (&empty, &empty) };
        let dockerfile = self.source.own_image.as_ref().and_then(ImageSource::build).map(|it| it.relative_file());
        let (dockerfile, image_volumes) = (dockerfile.as_deref(), self.image_volumes.as_slice());
        let lost = DataSigns { code, project, dockerfile, image_volumes, variables }.lost_data(&self.plan)?;
        Some(format!(
            "{lost}, but each container has its own files, and loses them when it is idle, restarted or redeployed; \
             have the app use a database server or an object store, or accept the loss with --temporary-data"
        ))
    }
}

#[cfg(test)]
mod tests {
    use whisp_client::image::Image;

    use super::*;
    use crate::{
        bundle::{AppSource, settings::Settings, tests::folder},
        manifest::MANIFEST_READER,
    };

    fn refusal(bundle: &Bundle, variables: &[&str]) -> String {
        let variables = &variables.iter().map(|name| ((*name).to_owned(), None)).collect();
        bundle.check_complete(&Surroundings { variables, is_new: true, has_schedule: false }).err().unwrap_or_default()
    }

    #[test]
    fn an_image_is_judged_by_its_own_sources_and_volumes() {
        let code = "import sqlite3\nsqlite3.connect('a.db').execute('insert into a values (1)')";
        let folder = folder(&[("app.py", code), ("Dockerfile", "FROM a"), ("Procfile", "release: a"), ("a.tar", "")]);
        let source = AppSource::new(folder.path(), &Settings::default(), Vec::new(), Vec::new(), MANIFEST_READER);
        let build = whisp_client::image::DockerBuild::new(folder.path(), None, None, [].into()).unwrap();
        let built = source.clone().with_own_image(Some(ImageSource::Dockerfile(build.into()))).bundle().unwrap();
        let said = refusal(&built, &[]);
        assert!(said.contains("SQLite") && said.contains("`release` line would not run"), "{said}");

        let saved = source.with_own_image(Some(ImageSource::Archive(folder.path().join("a.tar")))).bundle().unwrap();
        assert_eq!(refusal(&saved, &[]), "");
        let mut saved = saved.with_image(Image { name: "a".into(), files: 0.into(), volumes: vec!["/data".into()] });
        assert!(refusal(&saved, &[]).contains("a volume at /data (the image)"));
        saved.source.temporary_data = true;
        assert_eq!(refusal(&saved, &[]), "");
    }

    #[test]
    fn the_remedies_of_an_omission_work() {
        let configuration = ("wrangler.toml", "main = 'lib/w.ts'\nvars.MODE = 'a'");
        for (ignore_file, variables, is_refused) in
            [(".gitignore", &[][..], true), (".gitignore", &["MODE"], false), (".whispignore", &[], false)]
        {
            let folder = folder(&[configuration, ("lib/w.ts", "env.MODE"), (ignore_file, "wrangler.toml")]);
            let bundle = AppSource::new(folder.path(), &Settings::default(), Vec::new(), Vec::new(), MANIFEST_READER)
                .bundle()
                .unwrap();
            assert_eq!(refusal(&bundle, variables).contains("the app reads MODE"), is_refused, "{ignore_file}");
        }
    }
}
