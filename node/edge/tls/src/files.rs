//! The operator's certificates. Their files are polled, which also works on network file systems and through the
//! symbolic links that certbot and Kubernetes replace.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use whisp_base::background;

use crate::{
    CertificateFiles, Source, TlsError,
    certificate::{Certificate, format_time, now},
    served::{FileSet, Served, expiry_problem},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_FILE: u64 = 1 << 20;

pub(crate) struct Files {
    entries: Vec<Entry>,
    served: Arc<Served>,
}

struct Entry {
    paths: CertificateFiles,
    certificate: Certificate,
    /// The contents of the chain's and the key's file that `certificate` was read from.
    contents: [Vec<u8>; 2],
    /// Why the files' current contents are not in use.
    problem: Option<String>,
    /// The expiry warning that was logged last.
    warning: Option<String>,
}

impl Files {
    /// Reads and serves every certificate. An expired one is accepted, so that it cannot keep a node from restarting.
    pub fn load(paths: &[CertificateFiles], served: Arc<Served>) -> Result<Self, TlsError> {
        let load = |paths: &CertificateFiles| {
            let contents = read(paths)?;
            let certificate = parse(paths, &contents)?;
            Ok(Entry { paths: paths.clone(), certificate, contents, problem: None, warning: None })
        };
        let mut files = Self { entries: paths.iter().map(load).collect::<Result<_, TlsError>>()?, served };
        files.publish(now());
        Ok(files)
    }

    pub async fn watch(files: Arc<Mutex<Self>>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let files = Arc::clone(&files);
            background::blocking(move || files.lock().reload(now())).await;
        }
    }

    fn reload(&mut self, now: i64) {
        for entry in &mut self.entries {
            let problem = entry.reload(now).err().map(|error| format!("{error}; still serving the previous one"));
            if let Some(problem) = problem.as_ref().filter(|new| entry.problem.as_ref() != Some(new)) {
                tracing::error!("{problem}");
            }
            entry.problem = problem;
        }
        self.publish(now);
    }

    fn publish(&mut self, now: i64) {
        for entry in &mut self.entries {
            let warning = expiry_problem(&entry.certificate, now);
            if let Some(warning) = warning.as_ref().filter(|new| entry.warning.as_ref() != Some(new)) {
                tracing::warn!(file = %entry.paths.chain.display(), "{warning}");
            }
            entry.warning = warning;
        }
        self.served.set_files(FileSet {
            certificates: self.entries.iter().map(|entry| entry.certificate.clone()).collect(),
            problems: self.entries.iter().filter_map(|entry| entry.problem.clone()).collect(),
        });
    }
}

impl Entry {
    fn reload(&mut self, now: i64) -> Result<(), TlsError> {
        let contents = read(&self.paths)?;
        if contents == self.contents {
            return Ok(());
        }
        let certificate = parse(&self.paths, &contents)?;
        if let Some(fault) = certificate.validity_fault(now) {
            return Err(TlsError::File { path: self.paths.chain.clone(), reason: format!("it {fault}") });
        }
        let (file, expires) = (self.paths.chain.display(), format_time(certificate.not_after));
        tracing::info!(%file, %expires, "certificate reloaded");
        (self.certificate, self.contents) = (certificate, contents);
        Ok(())
    }
}

fn parse(paths: &CertificateFiles, [chain, key]: &[Vec<u8>; 2]) -> Result<Certificate, TlsError> {
    Certificate::from_pem(Source::File, chain, key)
        .map_err(|error| TlsError::File { path: paths.chain.clone(), reason: error.to_string() })
}

fn read(paths: &CertificateFiles) -> Result<[Vec<u8>; 2], TlsError> {
    let read = |path: &Path| read_file(path).map_err(|source| TlsError::Unreadable { path: path.to_owned(), source });
    Ok([read(&paths.chain)?, read(&paths.key)?])
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe could block forever.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut contents = Vec::new();
    if File::open(path)?.take(MAX_FILE + 1).read_to_end(&mut contents)? as u64 > MAX_FILE {
        return Err(io::Error::other("it is larger than 1 MB"));
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::certificate::tests::pem;

    #[test]
    fn a_bad_replacement_leaves_the_previous_certificate_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let paths = CertificateFiles { chain: folder.path().join("chain"), key: folder.path().join("key") };
        let write = |(chain, key): (String, String)| {
            fs::write(&paths.chain, chain).and_then(|()| fs::write(&paths.key, key)).unwrap();
        };
        let served = Arc::new(Served::default());
        write(pem(&["first.test"], 9000));
        let mut files = Files::load(std::slice::from_ref(&paths), Arc::clone(&served)).unwrap();
        let mut check = |now, name: &str, problem: Option<&str>| {
            files.reload(now);
            let status = served.status(now);
            assert_eq!(status.certificates[0].names, [name]);
            assert_eq!(status.problems.len(), usize::from(problem.is_some()), "{status:?}");
            assert!(problem.is_none_or(|cause| status.problems[0].contains(cause)), "{status:?}");
        };
        check(2000, "first.test", None);

        let (chain, key) = pem(&["second.test"], 9000);
        fs::write(&paths.chain, chain).unwrap();
        check(2000, "first.test", Some("does not belong"));
        fs::write(&paths.key, key).unwrap();
        check(2000, "second.test", None);

        write(pem(&["expired.test"], 1500));
        check(2000, "second.test", Some("it expired at"));
        fs::write(&paths.key, vec![b'x'; MAX_FILE as usize + 1]).unwrap();
        check(2000, "second.test", Some("larger than 1 MB"));
        fs::remove_file(&paths.chain).unwrap();
        check(2000, "second.test", Some("No such file"));
        write(pem(&["third.test"], 9000));
        check(2000, "third.test", None);
    }
}
