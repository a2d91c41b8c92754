use std::{
    fs,
    io::Write,
    path::Path,
    time::{Duration, Instant},
};

use protocol::ByteSize;
use whisp_containers::logs::Stream;

use super::*;

const LIMITS: StoreLimits = StoreLimits { max_size: ByteSize::mib(64), retention: Duration::from_secs(86_400) };
const TEN_MB: ByteSize = ByteSize::mib(10);
const ALL: ProcessFilter = ProcessFilter { process: None, task: None };
const SERVER: ProcessLabel<'_> = ProcessLabel { version: "0.0.1", process: "web", task: None };

fn open(dir: &Path, limits: StoreLimits) -> AppLogs {
    AppLogs::open(dir.to_owned(), limits.into()).unwrap()
}

/// A container of `app` writes `output` and ends.
fn write(logs: &AppLogs, app: &str, limit: ByteSize, output: &str) {
    logs.sink_of(app.to_owned(), SERVER, limit)(Stream::Stdout, output.as_bytes());
    assert!(logs.0.flush(false, Instant::now()));
}

/// Lines of about 1 KB that begin with their number.
fn numbered(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{number:<1000}\n")).collect()
}

fn everything(namespace: &str) -> Scan {
    let (namespace, text) = (namespace.to_owned(), String::new());
    Scan {
        namespace,
        name: None,
        from: 0,
        upto: u64::MAX,
        newest_first: false,
        text,
        limit: usize::MAX,
        oldest_generation: 0,
    }
}

/// Continues `scan` to its end. Returns the texts and the number of pages.
fn read(logs: &AppLogs, mut scan: Scan, max_bytes: usize) -> (Vec<String>, usize) {
    let (mut texts, mut pages) = (Vec::new(), 0);
    loop {
        let page = logs.0.scan(&scan, &ALL, max_bytes).unwrap();
        assert!(page.lines.len() <= scan.limit && page.lines.iter().map(Line::size).sum::<usize>() <= PAGE_BYTES);
        texts.extend(page.lines.iter().map(|line| line.text.trim_end().to_owned()));
        pages += 1;
        let Some(unread) = page.unread else { return (texts, pages) };
        *(if scan.newest_first { &mut scan.upto } else { &mut scan.from }) = unread;
    }
}

fn texts(logs: &AppLogs, namespace: &str) -> Vec<String> {
    read(logs, everything(namespace), usize::MAX).0
}

fn size_on_disk(dir: &Path) -> u64 {
    fs::read_dir(dir).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn pages_hold_each_line_of_a_namespace_once_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    for batch in 0..30 {
        write(&logs, ["ns/a", "ns/b c", "ns/p/a"][batch % 3], TEN_MB, &numbered(batch * 40..batch * 40 + 40));
        write(&logs, ["n/a", "ns2/a", "ns s/a"][batch % 3], TEN_MB, "foreign\n");
    }
    let numbers: Vec<_> = (0..1200).map(|number| number.to_string()).collect();
    for logs in [logs, open(dir.path(), LIMITS)] {
        for (limit, max_bytes) in [(usize::MAX, usize::MAX), (170, usize::MAX), (170, 1)] {
            let (forwards, pages) = read(&logs, Scan { limit, ..everything("ns") }, max_bytes);
            assert!(forwards == numbers && pages > 2, "{pages} pages of {limit} lines");
            let (backwards, _) = read(&logs, Scan { limit, newest_first: true, ..everything("ns") }, max_bytes);
            assert!(backwards.iter().rev().eq(&numbers), "pages of {limit} lines");
        }
        let one_app = read(&logs, Scan { name: Some("a".to_owned()), ..everything("ns") }, usize::MAX).0;
        assert_eq!((one_app.len(), one_app[40].as_str()), (400, "120"));
    }
}

#[test]
fn a_search_ignores_letter_case_and_stops_at_its_bound() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    write(&logs, "ns/a", TEN_MB, &format!("Größe ÜBER\n{}", numbered(0..1000)));
    let search = Scan { text: "über".to_owned(), newest_first: true, ..everything("ns") };
    let first = logs.0.scan(&search, &ALL, 300 << 10).unwrap();
    assert!(first.lines.is_empty() && first.unread.is_some());
    assert_eq!(read(&logs, search, 300 << 10), (vec!["Größe ÜBER".to_owned()], 3));
    assert_eq!(read(&logs, Scan { text: "stdout".to_owned(), ..everything("ns") }, usize::MAX).0, [""; 0]);
}

#[test]
fn an_app_keeps_its_newest_lines_and_a_follower_hears_of_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    write(&logs, "ns/none", ByteSize(0), "dropped\n");
    write(&logs, "ns/a", ByteSize::mib(1), &numbered(0..1500));
    assert!((800 << 10..=1 << 20).contains(&size_on_disk(dir.path())));
    for logs in [logs, open(dir.path(), LIMITS)] {
        let page = logs.0.scan(&everything("ns"), &ALL, usize::MAX).unwrap();
        assert_eq!(page.warnings, ["no longer has some earlier lines of 'a'"]);
        let rest = logs.0.scan(&Scan { from: page.unread.unwrap(), ..everything("ns") }, &ALL, usize::MAX).unwrap();
        assert_eq!((rest.warnings.len(), rest.lines.last().unwrap().text.trim_end()), (0, "1499"));
    }
}

#[test]
fn a_full_store_takes_from_the_namespace_that_uses_the_most() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), StoreLimits { max_size: ByteSize::mib(2), ..LIMITS });
    write(&logs, "quiet/a", TEN_MB, &numbered(0..800));
    // Each of these apps is smaller than the quiet one.
    (0..20).for_each(|app| write(&logs, &format!("noisy/{app}"), TEN_MB, &numbered(0..300)));
    assert!(size_on_disk(dir.path()) <= 2 << 20);
    assert_eq!(texts(&logs, "quiet").len(), 800);
    assert!(texts(&logs, "noisy").len() > 800);
}

#[test]
fn expired_lines_are_removed_with_their_app() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(dir.path(), LIMITS), "ns/a", TEN_MB, "old\n");
    let logs = open(dir.path(), StoreLimits { retention: Duration::ZERO, ..LIMITS });
    logs.0.flush(false, Instant::now());
    assert_eq!((size_on_disk(dir.path()), logs.0.select("ns", None).len()), (0, 0));
}

#[test]
fn a_torn_file_loses_only_its_unfinished_line() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(dir.path(), LIMITS), "ns/a", TEN_MB, "one\ntwo");
    let segment = fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    fs::File::options().append(true).open(segment).unwrap().write_all(b"99 stdout 0.0.1 tor").unwrap();
    fs::write(dir.path().join("5.log"), [0; 100]).unwrap();
    let logs = open(dir.path(), LIMITS);
    write(&logs, "ns/a", TEN_MB, "three\n");
    assert_eq!(texts(&logs, "ns"), ["one", "two", "three"]);
    assert!(!dir.path().join("5.log").exists());
}

#[test]
fn lines_that_a_short_or_failing_disk_refuses_are_reported() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, at) = (parent.path().join("logs"), Instant::now());
    let logs = open(&dir, LIMITS);
    let warnings = |namespace| logs.0.scan(&everything(namespace), &ALL, usize::MAX).unwrap().warnings;
    logs.sink_of("ns/a".to_owned(), SERVER, TEN_MB)(Stream::Stderr, b"one\ntwo\nthree\n");
    assert!(!logs.0.flush(true, at));
    assert_eq!(size_on_disk(&dir), 0);
    assert_eq!(warnings("ns"), ["does not store the output of apps: its disk is almost full"]);
    assert_eq!(warnings("other"), [""; 0]);

    fs::remove_dir(&dir).unwrap();
    assert!(!logs.0.flush(false, at));
    assert!(warnings("ns")[0].contains("No such file"));

    fs::create_dir(&dir).unwrap();
    assert!(logs.0.flush(false, at + Duration::from_secs(1)));
    assert_eq!(texts(&logs, "ns"), ["3 lines were dropped because the node's disk was full, slow or failing."]);
    assert_eq!(warnings("ns"), [""; 0]);
}

#[test]
fn a_purge_removes_one_namespace_with_the_later_output_of_its_containers() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    ["n/a", "ns/a", "ns/p/a", "ns2/a"].into_iter().for_each(|app| write(&logs, app, TEN_MB, &numbered(0..300)));
    let mut running = logs.sink_of("ns/a".to_owned(), SERVER, TEN_MB);
    running(Stream::Stdout, b"queued\n");
    logs.purge("ns").unwrap();
    running(Stream::Stdout, b"late\n");
    write(&logs, "ns/a", TEN_MB, "successor\n");
    for logs in [logs, open(dir.path(), LIMITS)] {
        assert_eq!(texts(&logs, "ns"), ["successor"]);
        assert_eq!(["n", "ns2"].map(|namespace| texts(&logs, namespace).len()), [300; 2]);
    }
}

#[test]
fn the_logs_of_purged_generations_are_hidden_and_then_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    for key in ["ns/a", "ns/a#5", "ns/#builds#5", "ns/a#12", "ns/#builds#12", "ns2/a"] {
        write(&logs, key, TEN_MB, &format!("{key}\n"));
    }
    let logs = open(dir.path(), LIMITS);
    let of = |name: &str, oldest_generation| {
        read(&logs, Scan { name: Some(name.to_owned()), oldest_generation, ..everything("ns") }, usize::MAX).0
    };
    assert_eq!(of("a", 0), ["ns/a", "ns/a#5", "ns/a#12"]);
    assert_eq!([of("a", 12), of(BUILD_LOG, 12)], [["ns/a#12"], ["ns/#builds#12"]]);
    logs.purge_before("ns", 12).unwrap();
    assert_eq!([texts(&logs, "ns"), texts(&logs, "ns2")], [["ns/a#12"], ["ns2/a"]]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

#[test]
fn lines_are_selected_by_process_type_instance_or_task() {
    let dir = tempfile::tempdir().unwrap();
    let logs = open(dir.path(), LIMITS);
    let [first, second] = [1, 2].map(|unix_ms| Some(ActivationId::new(unix_ms)));
    let writers =
        [("web", None), ("mail.1", None), ("mail.10", None), ("mailer.1", None), ("run", first), ("run", second)];
    for (index, (process, task)) in writers.into_iter().enumerate() {
        let mut sink = logs.sink_of("ns/a".to_owned(), ProcessLabel { process, task, ..SERVER }, TEN_MB);
        sink(Stream::Stdout, index.to_string().as_bytes());
    }
    assert!(logs.0.flush(false, Instant::now()));
    for (process, task, expected) in [
        (None, None, "012345"),
        (Some("web"), None, "0"),
        (Some("mail"), None, "12"),
        (Some("mail.1"), None, "1"),
        (Some("run"), None, "45"),
        (None, second, "5"),
        (Some("web"), second, ""),
    ] {
        let filter = ProcessFilter { process: process.map(str::to_owned), task };
        let lines = logs.0.scan(&everything("ns"), &filter, usize::MAX).unwrap().lines;
        assert_eq!(lines.into_iter().map(|line| line.text).collect::<String>(), expected, "{filter:?}");
    }
}

#[test]
fn a_servers_lines_have_the_format_of_release_0_3() {
    let (dir, stamp) = (tempfile::tempdir().unwrap(), now());
    let segment = dir.path().join(format!("{stamp}.log"));
    fs::write(&segment, format!("1 0 ns/a\n{stamp} stdout 0.0.1 old+line\n")).unwrap();
    let logs = open(dir.path(), LIMITS);
    write(&logs, "ns/a", TEN_MB, "new\n");
    assert!(fs::read_to_string(segment).unwrap().ends_with(" stdout 0.0.1 new\n"));
    let web = ProcessFilter { process: Some("web".to_owned()), task: None };
    let lines = logs.0.scan(&everything("ns"), &web, usize::MAX).unwrap().lines;
    assert_eq!(lines.iter().map(|line| &line.text).collect::<Vec<_>>(), ["old+line", "new"]);
}
