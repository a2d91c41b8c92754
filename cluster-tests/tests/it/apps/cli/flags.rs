//! A deployment that omits flags of the current version, at a terminal and in a script.

use std::{
    fs::File,
    io::{Read, Write},
    os::{fd::FromRawFd, unix::process::CommandExt},
    ptr,
};

use super::*;

const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];

/// Deploys at a terminal, and types one of the `answers` at each question. Returns the exit code and the screen.
fn deploy_at_terminal(user: &ClientCommand, flags: &[&str], answers: &[&str]) -> (Option<i32>, String) {
    let (mut keyboard, mut terminal) = (0, 0);
    // SAFETY: `openpty` writes two new descriptors, which the files then own. The other arguments may be null.
    let (mut keyboard, terminal) = unsafe {
        assert_eq!(libc::openpty(&raw mut keyboard, &raw mut terminal, ptr::null_mut(), ptr::null(), ptr::null()), 0);
        (File::from_raw_fd(keyboard), File::from_raw_fd(terminal))
    };
    rustix::io::fcntl_setfd(&keyboard, rustix::io::FdFlags::CLOEXEC).unwrap();
    let mut command = user.command(&[&DEPLOY, flags].concat());
    let copy = || terminal.try_clone().unwrap();
    command.stdin(copy()).stdout(copy()).stderr(copy());
    // SAFETY: the closure makes only system calls, which are allowed between fork and exec.
    unsafe {
        command.pre_exec(move || {
            // A shell's background job ignores Ctrl-C, and so would its children.
            libc::signal(libc::SIGINT, libc::SIG_DFL);
            rustix::process::setsid()?;
            Ok(rustix::process::ioctl_tiocsctty(&terminal)?)
        })
    };
    let mut child = command.spawn().unwrap();
    // Reading ends once nobody has the terminal open.
    drop(command);
    let (mut screen, mut byte, mut answers) = (String::new(), [0], answers.iter());
    while keyboard.read_exact(&mut byte).is_ok() {
        screen.push(byte[0].into());
        if screen.ends_with("[Y/n] ") {
            let answer = answers.next().unwrap_or_else(|| panic!("an unexpected question: {screen}"));
            keyboard.write_all(answer.as_bytes()).unwrap();
        }
    }
    assert_eq!(answers.next(), None, "{screen}");
    (child.wait().unwrap().code(), screen)
}

#[test]
fn a_terminal_asks_before_a_flag_is_dropped() {
    let (node, mut user) = start();
    let deep_link = || {
        let visitor = Api::new(node.address(), "").with_header("host", "shop.localhost");
        visitor.with_header("accept", "text/html").get("//orders/1").status
    };
    user.write("shop/dist/index.html", "home");
    let (_, screen) = deploy_at_terminal(&user, &["--static", "dist", "--spa"], &[]);
    assert!(screen.contains("no HTTPS redirect without a certificate"), "{screen}");

    println!("Ctrl-C and the end of the input deploy nothing");
    assert_eq!(deploy_at_terminal(&user, &[], &["\x03"]).0, None);
    assert_eq!(deploy_at_terminal(&user, &[], &["\x04"]).0, Some(1));
    assert_eq!(user.json(&["app", "get", "shop"])["version"], "0.0.1");

    for (answers, status) in [(&["what\r", "\r"][..], 200), (&["no\r"], 404)] {
        let (code, screen) = deploy_at_terminal(&user, &[], answers);
        assert!(screen.contains("omits:\r\n  --static dist\r\n  --spa\r\n"), "{screen}");
        assert_eq!((code, deep_link()), (Some(0), status), "{screen}");
    }

    println!("a rollback brings the flags back, and these flags answer in advance");
    user.ok(&["app", "rollback", "shop"]);
    for (flag, status) in [("--keep-flags", 200), ("--drop-flags", 404), ("--spa", 200)] {
        assert_eq!((deploy_at_terminal(&user, &[flag], &[]).0, deep_link()), (Some(0), status), "{flag}");
    }
    user.set_variable("CI", "true");
    assert!(deploy_at_terminal(&user, &[], &[]).1.contains("had --spa and this one does not"));
}

#[test]
fn a_script_keeps_flags_on_request_and_is_otherwise_warned_of_each() {
    let (_node, user) = start();
    let deploy = |flags: &str| {
        let finished = user.run(&DEPLOY.into_iter().chain(flags.split_whitespace()).collect::<Vec<_>>());
        assert_eq!(finished.code, 0, "{finished:#?}");
        let app = user.json(&["app", "get", "shop"]);
        (json!([app["settings"]["sticky"], app["processes"]]), finished.stderr)
    };
    user.write("shop/server.js", server("one"));
    let flags = ["--sticky", "--release true", "--worker mail=true"];
    deploy(&format!("{} --instances 2", flags.join(" ")));
    assert!(user.ok(&["app", "get", "shop"]).contains("instances  at most 2"));
    assert!(user.ok(&[&DEPLOY[..], &["--keep-flags", "--dry-run"]].concat()).contains("release: true"));
    assert_eq!(deploy("--keep-flags").0, json!([true, { "release": "true", "workers": { "mail": "true" } }]));

    user.write("site/index.html", "home");
    for (folder, is_due_to_flags) in [("site", true), ("absent", false)] {
        let error = refusal(&user, &["app", "deploy", "shop", folder, "--keep-flags"]);
        assert_eq!(error.contains("--drop-flags"), is_due_to_flags, "{error}");
    }

    let (settings, warnings) = deploy("");
    assert_eq!((settings, warnings.matches("the previous version").count()), (json!([null, null]), 3), "{warnings}");
    assert!(flags.iter().all(|flag| warnings.contains(&format!("had {flag} and"))), "{warnings}");
}
