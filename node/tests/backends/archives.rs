//! `whisp unpack` as a program, on archives that real tools write.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::MetadataExt,
    path::Path,
    process::{Command, Output, Stdio},
};

use tempfile::TempDir;

use crate::support::{noise, program, targz, zip};

/// A project with a real virtual environment, which has absolute links, and a package that `npm link` would leave.
const PROJECT: &str = r#"
    long=node_modules/$(printf 'long-name-%.0s' $(seq 15))
    mkdir -p project/$long project/empty && cd project
    python3 -m venv --without-pip virtualenv
    ln -s ../../linked node_modules/linked
    seq 100000 > $long/café.txt
    printf '#!/bin/sh\n' > tool && chmod 755 tool && ln tool same-tool
    echo 'value = 1' > module.py && chmod 644 module.py && touch -d @1700000002 module.py
"#;

/// Runs `script` in `directory`, with the `whisp` binary as `$WHISP`.
fn shell(directory: &Path, script: &str) -> Output {
    let mut command = Command::new("bash");
    command.args(["-e", "-o", "pipefail", "-c", script]).env("WHISP", program()).env("TZ", "UTC");
    command.current_dir(directory).output().expect("bash runs")
}

#[track_caller]
fn succeed(directory: &Path, script: &str) {
    let output = shell(directory, script);
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&text));
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder")
}

fn unpack(format: &str, directory: &Path) -> Command {
    let mut command = Command::new(program());
    command.args(["unpack", format]).arg(directory);
    command
}

/// The exit code and stderr.
fn outcome(output: &Output) -> (Option<i32>, &str) {
    (output.status.code(), std::str::from_utf8(&output.stderr).expect("text").trim_end())
}

#[test]
fn a_project_survives_each_tool_and_any_umask() {
    let work = folder();
    succeed(work.path(), PROJECT);
    let tools = [
        ("zip", "zip -qry ../archive.zip . && mv ../archive.zip ../archive"),
        // Data descriptors, as the macOS Finder writes them. `zip` cannot give one to a link.
        (
            "zip",
            "find . -type l | zip -qy ../a.zip -@; find . ! -type l | zip -q -fd ../a.zip -@; mv ../a.zip ../archive",
        ),
        ("zip", "zip -qry -fz -X ../archive.zip . && mv ../archive.zip ../archive"),
        ("tar.gz", "tar --format=gnu -czf ../archive . tool"),
        ("tar.gz", "tar --format=pax -czf ../archive ."),
        ("tar.gz", "python3 -m tarfile -c ../archive.tar.gz . && mv ../archive.tar.gz ../archive"),
    ];
    for (format, tool) in tools {
        succeed(&work.path().join("project"), tool);
        for unpack in ["$WHISP unpack FORMAT out < archive", "cat archive | $WHISP unpack FORMAT out"] {
            let unpack = unpack.replace("FORMAT", format);
            succeed(
                work.path(),
                &format!("rm -rf out; mkdir out; umask 077; {unpack}; diff -r --no-dereference project out # {tool}"),
            );
            let metadata = |name: &str| fs::metadata(work.path().join("out").join(name)).expect(name);
            let modes = ["tool", "module.py", "node_modules", "empty"].map(|name| metadata(name).mode() & 0o7777);
            assert_eq!(modes, [0o755, 0o644, 0o755, 0o755], "{tool}");
            assert_eq!(metadata("module.py").mtime(), 1_700_000_002, "{tool}");
        }
    }
}

#[test]
fn bundled_bytecode_stays_valid() {
    let work = folder();
    // The odd second and the time zone need the zip's extended timestamp.
    let script = r#"
        mkdir in out && cd in && echo 'value = 1' > module.py && touch -d @1700000001 module.py
        python3 -m compileall -q --invalidation-mode timestamp module.py
        TZ=JST-9 zip -qr ../archive.zip . && cd ../out && $WHISP unpack zip . < ../archive.zip
        python3 -B -v -c 'import module' 2>&1 | grep 'out/__pycache__/module.*pyc matches'
    "#;
    succeed(work.path(), script);
}

#[test]
fn archives_are_not_held_in_memory() {
    let work = folder();
    // The data segment is limited to half the size of each archive.
    let script = r#"
        head -c 64M /dev/zero > big; mkdir zip tar
        zip -q0 big.zip big
        (ulimit -d 32768; $WHISP unpack zip zip < big.zip)
        tar c big | python3 -c "import sys, gzip; sys.stdout.buffer.write(gzip.compress(sys.stdin.buffer.read(), 0))" \
            | (ulimit -d 32768; $WHISP unpack tar.gz tar)
        cmp big zip/big; cmp big tar/big
    "#;
    succeed(work.path(), script);
}

#[test]
fn a_file_is_read_from_its_start() {
    for (format, archive) in [("zip", zip(&[("a", b"x")])), ("tar.gz", targz(&[("a", b"x")]))] {
        let (mut file, to) = (tempfile::tempfile().expect("a file"), folder());
        file.write_all(&archive).expect("a write");
        assert_eq!(outcome(&unpack(format, to.path()).stdin(file).output().expect("it runs")), (Some(0), ""));
        assert_eq!(fs::read(to.path().join("a")).expect("the entry"), b"x");
    }
}

#[test]
fn the_exit_code_tells_a_bad_archive_from_a_failing_machine() {
    let work = folder();
    let content = noise(64 << 10);
    for (format, archive) in [("zip", zip(&[("a", &content)])), ("tar.gz", targz(&[("a", &content)]))] {
        fs::write(work.path().join("archive"), archive).expect("a file");
        let cases = [
            ("head -c 9000 archive | $WHISP unpack FORMAT .", 1, "the archive is corrupt: "),
            // A file size limit stands in for a full disk.
            ("trap '' XFSZ; ulimit -f 8; $WHISP unpack FORMAT . < archive", 3, "cannot write `a`: File too large"),
            ("$WHISP unpack FORMAT missing < archive", 3, "cannot write `missing`: No such file"),
            ("$WHISP unpack FORMAT . 0>> archive", 3, "cannot read the archive: Bad file descriptor"),
        ];
        for (script, expected_code, start) in cases {
            let output = shell(work.path(), &script.replace("FORMAT", format));
            let (code, message) = outcome(&output);
            assert!(
                code == Some(expected_code) && message.starts_with(start),
                "{format}, {script}: {code:?} {message}"
            );
        }
    }
    let output = unpack("rar", work.path()).stdin(Stdio::null()).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2));
}

mod slow {
    use super::*;

    /// More than 65,535 entries need zip64.
    #[test]
    fn the_entry_limit_is_exact() {
        let too_many = "the archive exceeds the limit of 100,000 entries (files, links and directories)";
        for (files, expected) in [(99_000, (Some(0), "")), (99_001, (Some(1), too_many))] {
            // Creating and removing this many files takes minutes on a busy disk.
            let (work, to) = (folder(), tempfile::tempdir_in("/dev/shm").expect("a folder"));
            let script = format!(
                "import zipfile\nwith zipfile.ZipFile('a.zip', 'w') as z:\n \
                 for n in range({files}): z.writestr('%d/%d' % (n % 1000, n), '')"
            );
            succeed(work.path(), &format!("python3 -c \"{script}\""));
            let archive = File::open(work.path().join("a.zip")).expect("the zip");
            assert_eq!(outcome(&unpack("zip", to.path()).stdin(archive).output().expect("it runs")), expected);
            assert!(to.path().join("999/98999").is_file());
        }
    }
}
