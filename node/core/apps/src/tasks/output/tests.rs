use std::cell::Cell;

use super::*;

async fn read(output: &TaskOutput, offset: u64) -> OutputPage {
    output.read(OutputRead { offset, sets_pace: true }, None, Duration::ZERO).await.0
}

fn bytes_of(page: &OutputPage, stream: OutputStream) -> Vec<u8> {
    page.chunks.iter().filter(|chunk| chunk.stream == stream).flat_map(|chunk| chunk.bytes.clone()).collect()
}

fn recorded(output: &TaskOutput, limit: usize) -> OutputPage {
    OutputPage::of_log(protocol::ActivationId::new(0), &output.last_lines(limit), output.written())
}

#[tokio::test]
async fn a_read_continues_at_any_offset_and_reports_what_was_dropped() {
    let output = TaskOutput::open(None);
    output.write(Stream::Stdout, b"a\xff\r");
    output.write(Stream::Stderr, b"err");
    let page = read(&output, 1).await;
    assert_eq!(bytes_of(&page, OutputStream::Stdout), b"\xff\r");
    assert_eq!(bytes_of(&page, OutputStream::Stderr), b"err");
    assert_eq!((page.offset, page.has_gap), (6, false));
    assert!(read(&output, u64::MAX).await.chunks.is_empty());

    output.write(Stream::Stdout, &vec![0; 2 * CAPACITY]);
    let page = read(&output, 6).await;
    assert!(page.has_gap && output.size() <= CAPACITY);
    assert!(!read(&output, page.offset).await.has_gap);
}

#[tokio::test(start_paused = true)]
async fn the_command_waits_for_a_slow_follower_but_not_for_one_that_has_left() {
    let (output, is_held) = (TaskOutput::open(None), Cell::new(false));
    let is_held_after = async |time: Duration| {
        tokio::time::sleep(time).await;
        is_held.get()
    };
    let follower = async {
        output.write(Stream::Stdout, &vec![0; 2 * MAX_LAG]);
        assert!(is_held_after(FOLLOWER_TIMEOUT / 2).await);
        read(&output, output.written()).await;
        assert!(!is_held_after(CHUNK_TIME).await);
        output.write(Stream::Stdout, &vec![0; 2 * MAX_LAG]);
        assert!(is_held_after(CHUNK_TIME).await);
        assert!(!is_held_after(FOLLOWER_TIMEOUT).await);
    };
    tokio::select! {
        () = follower => {}
        never = output.pace(|holds| is_held.set(holds)) => match never {},
    }
}

#[test]
fn a_record_has_the_last_lines_and_says_if_they_are_not_the_whole_output() {
    let output = TaskOutput::open(None);
    output.write(Stream::Stdout, b"one\n\n  t: ");
    output.write(Stream::Stderr, b"err\n");
    output.write(Stream::Stdout, b"wo\nlast");
    let whole = recorded(&output, 1000);
    assert_eq!(bytes_of(&whole, OutputStream::Stdout), b"one\n\n  t: wo\nlast");
    assert_eq!(bytes_of(&whole, OutputStream::Stderr), b"err\n");
    assert!(!whole.has_gap);

    let cut = recorded(&output, 50);
    assert_eq!(bytes_of(&cut, OutputStream::Stdout), b"last\n");
    assert!(cut.has_gap);
    output.write(Stream::Stderr, b"50%");
    let unended = recorded(&output, 1000);
    assert!(bytes_of(&unended, OutputStream::Stdout).ends_with(b"last") && !unended.has_gap);
    assert_eq!(bytes_of(&unended, OutputStream::Stderr), b"err\n50%");
    output.write(Stream::Stdout, b"\xff");
    assert!(recorded(&output, 1000).has_gap);
}

#[tokio::test(start_paused = true)]
async fn only_a_read_after_the_end_shows_that_the_follower_is_still_there() {
    for reads_again in [false, true] {
        let output = TaskOutput::open(None);
        let follower = async {
            output.read(OutputRead { offset: 0, sets_pace: true }, None, Duration::from_secs(2)).await;
            if reads_again {
                read(&output, 0).await;
            }
        };
        let end = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            output.close_and_await_follower().await
        };
        assert_eq!(tokio::join!(follower, end).1, reads_again);
    }
}

#[tokio::test(start_paused = true)]
async fn the_command_waits_for_its_caller_although_another_follower_is_ahead() {
    let output = TaskOutput::open(Some("caller".to_owned()));
    let read_as = async |key, offset| output.read(OutputRead { offset, sets_pace: true }, key, Duration::ZERO).await.1;
    let is_held = || output.0.borrow().awaits_follower();
    output.write_unmasked(Stream::Stdout, &vec![0; 2 * MAX_LAG]);
    output.write(Stream::Stdout, b"***");
    assert!(is_held() && output.is_stdout_masked());
    assert!(read_as(Some("caller"), 0).await);
    assert!(!read_as(Some("other"), 3).await && is_held());
    tokio::time::sleep(FOLLOWER_TIMEOUT).await;
    assert!(!read_as(None, 3).await && !is_held());
}
