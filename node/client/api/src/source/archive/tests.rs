use std::{
    fs::Permissions,
    os::unix::fs::{PermissionsExt, symlink},
    process::Command,
    time::UNIX_EPOCH,
};

use rand::{RngCore, SeedableRng, rngs::StdRng};

use super::*;
use crate::source::{load, unpack};

fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

/// `NAME MODE CONTENTS` for each entry.
fn listing(code: &Code) -> Vec<String> {
    let mut zip = zip::ZipArchive::new(Cursor::new(unpack("", &code.text, true).unwrap().0)).unwrap();
    let count = zip.len();
    let describe = |index| {
        let mut entry = zip.by_index(index).unwrap();
        let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
        format!("{name} {:o} {}", entry.unix_mode().unwrap(), io::read_to_string(&mut entry).unwrap())
    };
    (0..count).map(describe).collect()
}

#[test]
fn order_time_and_umask_do_not_change_the_bytes() {
    let one = folder(&[("index.js", "a"), ("lib/b.js", "b"), ("lib/c.js", "c")]);
    let other = folder(&[("lib/c.js", "c"), ("lib/b.js", "b"), ("index.js", "a")]);
    let file = File::open(other.path().join("index.js")).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    file.set_permissions(Permissions::from_mode(0o600)).unwrap();
    let code = load(one.path()).unwrap();
    assert_eq!((&code.text, code.kind), (&load(other.path()).unwrap().text, Some("nodejs:default")));

    file.set_permissions(Permissions::from_mode(0o700)).unwrap();
    assert_eq!(listing(&load(other.path()).unwrap())[0], "index.js 100755 a");
}

#[test]
fn the_ignore_file_extends_and_overrides_the_defaults() {
    let rules = "\u{feff}*.log\r\n/test/\r\n!.env.public\r\n";
    let names = ["__main__.py", "a.log", "test/a", "lib/test/a", ".git/HEAD", "lib/.env", ".env.public", ".wskprops"];
    let folder = folder(&[&names.map(|name| (name, "x"))[..], &[(IGNORE_FILE, rules)]].concat());
    let code = load(folder.path()).unwrap();
    let names: Vec<String> = listing(&code).iter().map(|entry| entry.split(' ').next().unwrap().to_owned()).collect();
    assert_eq!(names, [".env.public", "__main__.py", "lib/", "lib/test/", "lib/test/a"]);
    assert_eq!(code.kind, Some("python:default"));

    fs::write(folder.path().join(IGNORE_FILE), "a\n{b\n").unwrap();
    assert!(load(folder.path()).unwrap_err().to_string().contains(".whispignore:2: "));
    fs::write(folder.path().join(IGNORE_FILE), "*").unwrap();
    assert!(load(folder.path()).unwrap_err().to_string().contains("has no files"));
}

const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n";

fn file_names(code: &Code) -> String {
    let entries = listing(code);
    let names = entries.iter().filter_map(|entry| entry.split(' ').next()).filter(|name| !name.ends_with('/'));
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn secrets_are_withheld_and_named_but_installed_packages_stay_whole() {
    let secrets = [".ssh/config", "a/deploy.pem", "prod.env", "token.json", "vendor/acme.pem", "node_modules/a/.env"];
    let mut files = secrets.map(|name| (name, KEY)).to_vec();
    files.extend([
        (".gitignore", "token.json"),
        (".npmrc", "a=1\n//r.test/:_authToken=hunter2\n"),
        ("ca.pem", "-----BEGIN CERTIFICATE-----"),
        ("node_modules/a/key.pem", KEY),
        ("tls-1.dist-info/RECORD", "tls/key.pem,sha256=a,1"),
        ("tls/key.pem", KEY),
    ]);
    let code = load(folder(&files).path()).unwrap();
    assert_eq!(file_names(&code), ".gitignore .npmrc ca.pem node_modules/a/key.pem tls-1.dist-info/RECORD tls/key.pem");
    assert!(!listing(&code).concat().contains("hunter2"));
    let named = ["lacks prod.env;", "lacks .ssh, a/deploy.pem, token.json, vendor/acme.pem;", "left out of .npmrc;"];
    assert_eq!(code.warnings.len(), named.len(), "{:?}", code.warnings);
    assert!(code.warnings.iter().zip(named).all(|(warning, names)| warning.contains(names)), "{:?}", code.warnings);
}

#[test]
fn only_its_name_sends_a_secret() {
    for (own, above, sent) in [
        ("!*\n.whispignore\n!a/*", "!key.pem", ""),
        ("!key.pem", "", "a/key.pem "),
        ("", "!job/a/key.pem", "a/key.pem "),
        ("!.aws/config", "", ".aws/config "),
        ("!.aws", "", ".aws/config .aws/credentials "),
    ] {
        let mut files = ["job/a/key.pem", "job/.aws/config", "job/.aws/credentials"].map(|name| (name, KEY)).to_vec();
        files.extend([("job/index.js", ""), ("job/.whispignore", own), (IGNORE_FILE, above)]);
        assert_eq!(file_names(&load(&folder(&files).path().join("job")).unwrap()), format!("{sent}index.js"), "{own}");
    }
}

#[test]
fn a_link_does_not_disguise_a_secret() {
    let top = folder(&[("job/node_modules/a.js", ""), (".kube/config", ""), ("lib/a.js", ""), ("lib/key.pem", KEY)]);
    let job = top.path().join("job");
    for (target, name) in [("../.kube/config", "settings"), ("../.kube", "k"), ("../../lib", "node_modules/lib")] {
        symlink(target, job.join(name)).unwrap();
    }
    let code = load(&job).unwrap();
    assert_eq!(file_names(&code), "node_modules/a.js node_modules/lib/a.js");
    assert!(code.warnings[0].contains("lacks k, node_modules/lib/key.pem, settings;"), "{:?}", code.warnings);
}

#[test]
fn a_password_in_a_list_of_dependencies_is_sent_only_by_name() {
    let list = ("requirements.txt", "a @ https://me:hunter2@r.test/a.zip");
    let error = load(folder(&[list]).path()).unwrap_err().to_string();
    assert!(error.contains("`!requirements.txt`") && !error.contains("hunter2"), "{error}");
    assert_eq!(file_names(&load(folder(&[list, (IGNORE_FILE, "!requirements.txt")]).path()).unwrap()), list.0);
}

#[test]
fn links_inside_stay_links_and_links_outside_are_copied() {
    let top = folder(&[("action/bin/tool", "t"), ("shared/util.js", "u")]);
    let action = top.path().join("action");
    symlink(action.join("bin/tool"), action.join("bin/alias")).unwrap();
    symlink("../shared", action.join("shared")).unwrap();
    let code = load(&action).unwrap();
    assert_eq!(
        listing(&code),
        [
            "bin/ 40755 ",
            "bin/alias 120777 ../bin/tool",
            "bin/tool 100644 t",
            "shared/ 40755 ",
            "shared/util.js 100644 u"
        ]
    );
    assert_eq!(code.outside, [top.path().join("shared").canonicalize().unwrap()]);

    for (target, problem) in [("..", "cycle of links"), ("missing", "broken link")] {
        symlink(target, action.join("bad")).unwrap();
        assert!(load(&action).unwrap_err().to_string().contains(problem), "{target}");
        fs::remove_file(action.join("bad")).unwrap();
    }
}

#[test]
fn files_can_be_placed_and_removed() {
    let folder = folder(&[("lib/a", "a"), ("lib/b", "b"), ("run", "r")]);
    let mut archive = Archive::default();
    archive.add(&folder.path().join("lib"), "./vendor/").unwrap();
    archive.add(&folder.path().join("run"), "exec").unwrap();
    assert!(archive.add(&folder.path().join("run"), "../up").is_err());
    archive.retain(|name, _| name != "vendor/b");
    assert_eq!(listing(&archive.finish().unwrap()), ["exec 100755 r", "vendor/a 100644 a"]);
}

#[test]
fn scripts_from_windows_run_and_other_files_keep_their_bytes() {
    for (name, saved, mode, converted) in [
        ("gradlew", "#!/bin/sh\r\na\rb\r\n", 755, Some("#!/bin/sh\na\rb\n")),
        ("rails", "\u{feff}#! /usr/bin/env ruby\n", 755, Some("#! /usr/bin/env ruby\n")),
        ("start.sh", "a\r\nb", 755, Some("a\nb")),
        ("request.sh", "cat <<END\nGET /\r\nEND\n", 755, None),
        ("app.jar", "#!/bin/sh\r\nPK\0\r\n", 755, None),
        ("server", "\x7fELF\r\n", 755, None),
        ("lib.rs", "#![no_std]\r\n", 644, None),
        ("prices.csv", "\u{feff}a,b\r\n", 644, None),
    ] {
        let code = load(folder(&[(name, saved)]).path()).unwrap();
        assert_eq!(listing(&code), [format!("{name} 100{mode} {}", converted.unwrap_or(saved))]);
    }

    let (folder, script) = (folder(&[]), "\u{feff}#!/bin/sh\r\necho é\r\n");
    fs::write(folder.path().join("run"), script.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())
        .unwrap();
    assert_eq!(listing(&load(folder.path()).unwrap()), ["run 100755 #!/bin/sh\necho é\n"]);
}

#[test]
fn gits_index_restores_what_a_checkout_on_windows_lacks() {
    let folder = folder(&[("bin/tool", "t")]);
    let root = folder.path().canonicalize().unwrap();
    let (tool, link) = (root.join("bin/tool"), root.join("bin/alias"));
    fs::set_permissions(&tool, Permissions::from_mode(0o755)).unwrap();
    symlink("tool", &link).unwrap();
    let on_linux = listing(&load(&root).unwrap());
    for arguments in [["init", "-q"], ["add", "."]] {
        assert!(Command::new("git").args(arguments).current_dir(&root).status().unwrap().success());
    }

    fs::set_permissions(&tool, Permissions::from_mode(0o644)).unwrap();
    fs::remove_file(&link).unwrap();
    let on_windows = |link_text: &str| {
        fs::write(&link, link_text).unwrap();
        let select: Selector<'_> = &mut |_, _, verdict| Ok(verdict == Verdict::Ordinary);
        let (filter, git_modes) = (Filter::of(&root).unwrap(), git_index::modes(&root));
        let mut walk = Walk { root: root.clone(), prefix: "", filter, git_modes, select, ancestors: Vec::new() };
        let mut archive = Archive::default();
        archive.add_directory(&mut walk, &root, "").map(|()| listing(&archive.finish().unwrap()))
    };
    assert_eq!(on_windows("tool").unwrap(), on_linux);
    assert_eq!(on_windows("a copy\n").unwrap()[1], "bin/alias 100644 a copy\n");
    for target in ["missing", "../..", "/"] {
        assert!(on_windows(target).unwrap_err().to_string().contains("checked out as text"), "{target}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn only_a_folder_that_exceeds_one_request_is_divided() {
        let folder = folder(&[]);
        let list = || {
            let (zip, _) = unpack("", &load(folder.path()).unwrap().text, true).unwrap();
            whisp_plan::large_code::FileList::read(&zip).unwrap()
        };
        let mut noise = vec![0; 37 << 20];
        fs::write(folder.path().join("noise"), &noise).unwrap();
        assert!(list().is_none());
        StdRng::seed_from_u64(1).fill_bytes(&mut noise);
        fs::write(folder.path().join("noise"), noise).unwrap();
        assert_eq!(list().unwrap().files[0].content.size, 37 << 20);
    }
}

#[test]
fn a_main_module_among_scripts_cannot_name_a_withheld_file() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("scripts")).unwrap();
    fs::write(folder.path().join("scripts/main.js"), "readFileSync('id_rsa')").unwrap();
    fs::write(folder.path().join("id_rsa"), "").unwrap();
    for (main, is_refused) in [("./scripts/main.js", true), ("index.js", false)] {
        fs::write(folder.path().join("package.json"), format!(r#"{{"main": "{main}"}}"#)).unwrap();
        let mut archive = Archive::default();
        archive.add(folder.path(), "").unwrap();
        let error = archive.finish().err().map(|error| error.to_string()).unwrap_or_default();
        assert_eq!(error.contains("scripts/main.js:1 names"), is_refused, "{error}");
    }
}
