use std::time::UNIX_EPOCH;

use proptest::prelude::*;
use protocol::ByteSize;

use super::*;
use crate::logs::{LogBuffer, LogRequest, MAX_MESSAGE, Stream};

fn mask(values: &[&str]) -> Arc<LogMask> {
    let secrets = SecretPatterns::new(values.iter().map(|&value| value.to_owned()).collect());
    Arc::new(LogMask::new(Some(Arc::new(secrets)), &["0123.4567", ""]))
}

#[test]
fn no_part_of_a_value_is_left() {
    let account = r#"{"type": "account", "keys": ["first line\nsecond line"]}"#;
    let mask = mask(&["pass", "password1", "d1äö", "abc", "", "line one\r\n  a\"b\\c\n", "<a/é>", account]);
    for (line, expected) in [
        ("u:password1äö@host, pass", "u:***@host, ***"),
        ("abc line one 0123.4567", "abc *** ***"),
        (r#"{"key":"line one\r\n  a\"b\\c\n"}"#, r#"{"key":"***\r\n  ***\n"}"#),
        (r"Go: \u003ca/é\u003e, PHP: <a\/\u00e9>", "Go: ***, PHP: ***"),
        ("account: second line", "account: ***"),
    ] {
        assert_eq!(mask.apply(line), expected);
    }
}

#[test]
fn a_token_that_is_added_is_masked_in_a_line_that_has_begun() {
    let (mask, mut output) = (mask(&[]), Vec::new());
    let mut filter = MaskFilter { mask: Some(Arc::clone(&mask)), ..MaskFilter::default() };
    filter.write("x".repeat(500).as_bytes(), &mut |bytes| output.extend_from_slice(bytes));
    let key = "k".repeat(64);
    (0..2).for_each(|_| mask.add_token(&key));
    for piece in format!(" {key} 0123.4567\n").as_bytes().chunks(7) {
        filter.write(piece, &mut |bytes| output.extend_from_slice(bytes));
    }
    assert_eq!(String::from_utf8(output).unwrap(), format!("{} *** ***\n", "x".repeat(500)));
    assert_eq!(mask.token_count(), 2);
}

#[test]
fn a_jwt_is_masked_however_its_line_is_split() {
    let token = format!("eyJhbGciOiJFUzI1NiJ9.eyJ{}.{}", "c".repeat(900), "s-_".repeat(114));
    let line = |token: &str| format!("{} 'Bearer {token}', eyJhbGciOiJFUzI1NiJ9.txt {token}.\n", "x".repeat(500));
    for size in [1, 7, 300, 4096] {
        let (mut filter, mut output) = (MaskFilter { mask: Some(mask(&[])), ..MaskFilter::default() }, Vec::new());
        for piece in line(&token).as_bytes().chunks(size) {
            filter.write(piece, &mut |bytes| output.extend_from_slice(bytes));
        }
        assert_eq!(String::from_utf8(output).unwrap(), line("***"), "{size}");
    }
}

proptest! {
    #[test]
    fn a_mask_for_one_text_hides_what_the_whole_mask_hides(
        values in prop::collection::vec("[ab\"/é \n]{0,9}", 1..4),
        cut in 0..40usize,
    ) {
        let quoted = serde_json::to_string(&values[0]).unwrap();
        let text: String = format!("{quoted} {}", values.join("b")).chars().take(cut).chain([ELLIPSIS]).collect();
        let whole = LogMask::new(Some(Arc::new(SecretPatterns::new(values.clone()))), &[]);
        prop_assert_eq!(LogMask::for_texts(&values, &[&text]).apply_to_shortened(&text), whole.apply_to_shortened(&text));
    }
}

#[test]
fn secrets_that_are_too_short_mask_nothing() {
    assert_eq!(mask(&["", "abc"]).apply("abc abc"), "abc abc");
}

#[test]
fn a_secret_is_masked_where_whisp_or_a_log_driver_splits_its_line() {
    let request = LogRequest { limit: ByteSize::mib(1), wait_for_sentinels: true, developer_error: false };
    let long: String = (0..4000).map(|number| format!("{number:04}")).collect();
    let mask = mask(&["hunter22", &long, "WHISK", "stdout"]);
    for secret in ["hunter22", "0123.4567", &long] {
        let padding = "x".repeat(MAX_MESSAGE - 5);
        let output = format!("{padding}{secret} end{SENTINEL}\n");
        let [mut piped, mut driven] = [(); 2].map(|()| LogBuffer::new(request.limit));
        piped.set_mask(&mask);
        driven.set_mask(&mask);
        for piece in output.as_bytes().chunks(MAX_MESSAGE) {
            piped.push(Stream::Stdout, piece, UNIX_EPOCH);
            driven.push_entry(Stream::Stdout, "time", piece);
        }
        for mut buffer in [piped, driven] {
            assert!(buffer.has_sentinel(Stream::Stdout));
            buffer.push(Stream::Stdout, b"unterminated hunter22", UNIX_EPOCH);
            let lines = buffer.collect(request, false, UNIX_EPOCH).lines;
            let texts: Vec<_> = lines.iter().map(|line| line.split_once("stdout: ").unwrap().1).collect();
            assert_eq!(texts, [&format!("{padding}*** e"), "nd", "unterminated ***"]);
        }
    }
}

proptest! {
    #[test]
    fn the_result_is_the_same_however_the_output_is_split_into_reads(
        lines in prop::collection::vec(
            prop::collection::vec(prop::sample::select(vec!["a", "ab", "bab", " ", "0123.4567", SENTINEL]), 0..80),
            1..3,
        ),
        size in 1..200_usize,
    ) {
        let output = lines.iter().map(|words| words.concat()).collect::<Vec<_>>().join("\n");
        let mask = mask(&["abab", "bbaba", "WHISK", "4567a"]);
        let (mut filter, mut masked) = (MaskFilter { mask: Some(mask.clone()), ..MaskFilter::default() }, Vec::new());
        for read in output.as_bytes().chunks(size) {
            filter.write(read, &mut |bytes| masked.extend_from_slice(bytes));
            prop_assert!(filter.window.len() < 3 * mask.context());
        }
        filter.flush(&mut |bytes| masked.extend_from_slice(bytes));
        prop_assert_eq!(String::from_utf8(masked).unwrap(), mask.apply(&output));
    }
}
