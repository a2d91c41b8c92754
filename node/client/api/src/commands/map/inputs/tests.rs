use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const LIMITS: Limits = Limits {
    max_inputs: 100_000,
    max_input_bytes: 1000,
    parameter_bytes: 0,
    max_request_bytes: 1 << 20,
    max_request_inputs: 100_000,
    max_bytes: 1 << 30,
    bytes_per_input: 10,
    max_ranges: 1,
};

fn file(name: &str) -> InputFile {
    InputFile {
        path: name.into(),
        format: None,
        delimiter: None,
        header: false,
        no_header: false,
        empty_rows: None,
        all_rows: false,
    }
}

/// Like [`read`], for a file's name and flags.
fn read_with(arguments: &str, content: &str) -> Result<String, String> {
    let command = <InputFile as clap::Args>::augment_args(clap::Command::new("map").no_binary_name(true));
    let file: InputFile =
        clap::FromArgMatches::from_arg_matches(&command.get_matches_from(arguments.split(' '))).unwrap();
    Ok(chunks(&file, content.as_bytes(), LIMITS)?.pop().unwrap_or_default().1)
}

/// Each request's first index and array, or else `LINE: PROBLEM`.
fn chunks(file: &InputFile, content: &[u8], limits: Limits) -> Result<Vec<(u64, String)>, String> {
    let spool = file.read(Box::new(io::Cursor::new(content.to_vec())), limits).map_err(|error| match error {
        InputError::Invalid { line, problem } => format!("{line}: {problem}"),
        other => panic!("{other:?}"),
    })?;
    let mut chunks = Vec::new();
    let collect = |from: u64, chunk: &str| {
        chunks.push((from, chunk.to_owned()));
        Ok(())
    };
    spool.for_each_chunk(collect).unwrap();
    Ok(chunks)
}

/// The array of a file that fits one request.
fn read(name: &str, content: impl AsRef<[u8]>) -> Result<String, String> {
    Ok(chunks(&file(name), content.as_ref(), LIMITS)?.pop().map_or_else(|| "[]".to_owned(), |(_, array)| array))
}

#[test]
fn every_spelling_of_a_table_gives_the_same_inputs() {
    let expected = r#"[{"id":"007","name":"Zoë"},{"id":"2","name":"a,b"}]"#;
    for text in [
        expected,
        "[\n  {\"id\": \"007\", \"name\": \"Zoë\"},\n  {\"id\": \"2\", \"name\": \"a,b\"}\n]\n",
        "{\"id\":\"007\",\"name\":\"Zoë\"} \n\n{\n  \"id\": \"2\",\n  \"name\": \"a,b\"\n}",
        "id,name\n007,Zoë\n2,\"a,b\"",
        "id, name\n007, Zoë\n2,\"a,b\"\n",
        "\nid;name;;\n007;Zoë;;\n2;a,b\n;;;\n\n",
        "sep=:\nid:name\n007:Zoë\n2:a,b\n",
        "\"id\"\t\"name\"\n007\tZoë\n2\ta,b\n",
    ] {
        let name = if text.starts_with("sep") { "A.CSV" } else { "-" };
        let marked = format!("\u{feff}{text}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf8 = [text.to_owned(), marked, text.replace('\n', "\r\n"), text.replace('\n', "\r")];
        for content in utf8.map(String::into_bytes).into_iter().chain([utf16]) {
            assert_eq!(read(name, &content).as_deref(), Ok(expected), "{:?}", String::from_utf8_lossy(&content));
        }
    }
}

#[test]
fn values_arrive_as_they_were_written() {
    for (name, text, expected) in [
        ("-", "12345678901234567890123\n1.10\nnull\n", "[12345678901234567890123,1.10,null]"),
        ("a.jsonl", "[1, 2]\n\"a \\\\\"\n", r#"[[1,2],"a \\"]"#),
        ("a.csv", "text\n 5\" disk \n\"\"\n", r#"[{"text":" 5\" disk "},{"text":""}]"#),
        ("a.csv", ",a\n0,X\n", r#"[{"":"0","a":"X"}]"#),
        ("a.tsv", "text\na, b\n", r#"[{"text":"a, b"}]"#),
        ("-", "", "[]"),
        ("-", " [ ] ", "[]"),
    ] {
        assert_eq!(read(name, text).as_deref(), Ok(expected), "{text:?}");
    }
    let lines = InputFile { format: Some(Format::Text), ..file("-") };
    assert_eq!(chunks(&lines, b"a, \"b\"\r\n1", LIMITS).unwrap()[0].1, r#"["a, \"b\"","1"]"#);
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (name, text, expected) in [
        ("-", "{}\r\n\r\n{'a': 1}\r\n", "3: invalid JSON: key must be a string"),
        ("-", "{}\n{\"a\": 1\n{}\n", "2: invalid JSON: expected `,` or `}` on line 3"),
        ("-", "{}\n{\"a\": \"b\n{}\n", "2: invalid JSON: the value lacks"),
        ("-", "{}\n{\"a\": NaN}\n", "2: invalid JSON: JSON has no NaN"),
        ("-", "{\"a\": -Infinity}\n", "1: invalid JSON: JSON has no Infinity"),
        ("-", "{},\n{}\n", "1: text follows the value"),
        ("-", "[1,\n2", "2: the array lacks"),
        ("-", "[1,\n,2]", "2: expected a JSON value"),
        ("-", "[1\n2]", "2: expected ',' or ']'"),
        ("-", "[1]\n[2]\n", "2: text follows the array"),
        ("-", "a.png\nb.png\n", "1: the format is ambiguous"),
        ("-", "\"name\"\n\"Ada\"\n", "1: the format is ambiguous"),
        ("a.xlsx", "PK\u{3}\u{4}\0", "1: a NUL byte is not text"),
        ("a.csv", "a,b\n1,\"x\ny\"\n2\n", "4: the row has only 1 of the 2 columns"),
        ("a.csv", "a,b\n1,2,3\n", "2: column 3 has no name"),
        ("a.csv", "Report\na;b\n1;2\n", "2: column 2 has no name"),
        ("a.csv", "a,b\n1,\"x\n2,y\n", "2: a quoted value lacks"),
        ("a.csv", "a,b\n1,\"x\n2,\"y\"\n", "2: a quoted value lacks"),
        ("a.csv", "a,b\r1,2\r3,\"x\"y\r", "3: a quoted value lacks"),
        ("a.csv", "a, b\n1, \"x\"\n", "2: a space precedes a quoted value"),
        ("a.csv", "a,a\n1,2\n", "1: the header has two columns named 'a'"),
        ("a.csv", "a,b\n1,2\na,b\n", "3: the row repeats the header"),
    ] {
        let error = read(name, text).unwrap_err();
        assert!(error.starts_with(expected), "{text:?}: {error}");
    }
    assert!(read("a.csv", b"a,b\n\xc3,\xa9\n").unwrap_err().starts_with("2: the text is not UTF-8"));
}

#[test]
fn the_limits_of_the_host_split_or_refuse_the_inputs() {
    let with = |limits: Limits| chunks(&file("-"), b"1\n2\n333\n", limits);
    let split = Ok(vec![(0, "[1,2]".to_owned()), (2, "[333]".to_owned())]);
    assert_eq!(with(Limits { max_request_inputs: 2, max_inputs: 3, max_bytes: 35, ..LIMITS }), split);
    assert_eq!(with(Limits { max_request_bytes: 68, max_input_bytes: 3, ..LIMITS }), split);
    assert!(with(Limits { max_inputs: 2, ..LIMITS }).unwrap_err().starts_with("3: a map can have at most 2"));
    assert!(with(Limits { max_input_bytes: 2, ..LIMITS }).unwrap_err().starts_with("3: the input has 3 bytes"));
    assert!(with(Limits { parameter_bytes: 998, ..LIMITS }).unwrap_err().contains("the parameters take 998"));
    assert!(with(Limits { max_bytes: 34, ..LIMITS }).unwrap_err().starts_with("3: the inputs exceed"));
}

#[test]
fn a_folder_is_refused() {
    assert!(file(".").check(LIMITS).is_err_and(|error| error.to_string().contains("is a folder")));
}

#[test]
fn rows_that_are_no_data_are_refused_until_a_flag_decides() {
    for (name, text, line, inputs) in [
        ("a.jsonl", "{\"error\":1,\"n\":1}\n{\"error\":2}\n{\"error\":3}\n", 2, 3),
        ("a.json", r#"[{"index":0,"success":false,"status":"skipped","result":{}}]"#, 1, 1),
        ("a.csv", "name,price,note\nTea,2.50,hot\nCake,3,\nTotal,5.50,\n\n", 4, 3),
        ("a.csv", "id;name;price\n1;Tea;2,50\n;Grand Total:;2,50\n", 3, 2),
        ("a.csv", "name,price\nTea,2\nSubtotal,2\nCake,3\n", 3, 3),
        ("a.csv", "name,weight,count\n,kg,-\nTea,2,1\n", 2, 2),
        ("a.csv", "time,area\n[s],[m2]\n1,20\n2,21\n", 2, 3),
    ] {
        let error = read(name, text).unwrap_err();
        assert!(error.starts_with(&format!("{line}: ")) && error.contains("--all-rows"), "{text:?}: {error}");
        let all = read_with(&format!("{name} --all-rows"), text).unwrap();
        assert_eq!(serde_json::from_str::<Vec<Value>>(&all).unwrap().len(), inputs, "{text:?}");
    }
    for text in [
        "word,count\nthe,9\ntotal,2\nof,1\n",
        "name,city,staff\nShell,London,9\nTotal,Paris,8\n",
        "name,score\nAda,n/a\nGrace,85\n",
        "id,score\n1,n/a\n2,85\n",
        "code\nSW1A\n10115\n",
        "name\nShell\nTotal\n",
    ] {
        assert!(read("a.csv", text).is_ok(), "{text:?}");
    }
}

#[test]
fn a_doubtful_header_is_refused_until_a_flag_decides() {
    for text in [
        "ada@example.com\ngrace@example.com\n",
        "f81d4fae-7dec-11d0-a765-00a0c91e6bf6\n081d4fae-7dec-11d0-a765-00a0c91e6bf6\n",
        "Ada,1815-12-10\nGrace,1906-12-09\n",
        "Ada,London\nGrace Hopper,New York\n",
        "ada,London\nGrace,Paris\n",
        "Ada,London\ngrace,Paris\n",
        "Kansas City,Missouri\nAustin,Texas\n",
        "a.png\n1.png\n",
        "SKU-1\nSKU-2\n",
        "Late, but good\nCheap, and it shows\n",
        "Customers\nemail\nada@example.com\n",
        "Our best customers\nada@example.com\n",
        "a:b\n1:2\n",
        "Ada\n",
    ] {
        let error = read("a.csv", text).unwrap_err();
        assert!(error.starts_with("1: ") && error.contains("--no-header"), "{text:?}: {error}");
        let count = |arguments| serde_json::from_str::<Vec<Value>>(&read_with(arguments, text).unwrap()).unwrap().len();
        assert_eq!(count("- --no-header"), text.lines().count(), "{text:?}");
    }
    assert_eq!(read_with("- --header", "2024\n7\n").unwrap(), r#"[{"2024":"7"}]"#);
    assert_eq!(read_with("- --no-header", "007\n8\n").unwrap(), r#"["007","8"]"#);
    assert_eq!(read_with("- --no-header", "a;1\nb;\n").unwrap(), r#"[["a","1"],["b",""]]"#);
    assert!(read_with("- --no-header", "a;1\nb;2;3\n").unwrap_err().starts_with("2: column 3 is missing"));
    assert!(read_with("- --header --format text", "a\n").unwrap_err().contains("only CSV has a header"));
    assert!(read("a.txt", "Late, but good\nok, Fine\n").unwrap_err().contains("the format is ambiguous"));
    for text in [
        "name\nAda\n",
        "First Name\nAda\n",
        "x1,x2\n1,2\n",
        "video,second\nclip.mp4,0\n",
        "id,text\n",
        "name,city\nGrace,Paris\n",
        "Name,City\nGrace,Paris\n",
        "first,town\nGrace,Paris\n",
        "Fruit,Price\nApple,2\n",
    ] {
        assert!(read("a.csv", text).is_ok(), "{text:?}");
    }
}

#[test]
fn a_doubtful_delimiter_is_refused_until_a_flag_decides() {
    for (name, text, expected) in [
        ("a.tsv", "name;city\nAda;London\n", r#"[{"name":"Ada","city":"London"}]"#),
        ("a.csv", "id;price, net\n1;2,50\n", r#"[{"id":"1","price, net":"2,50"}]"#),
    ] {
        let error = read(name, text).unwrap_err();
        assert!(error.starts_with("1: the delimiter is ambiguous") && error.contains("--delimiter ';'"), "{error}");
        assert_eq!(read_with(&format!("{name} --delimiter ;"), text).unwrap(), expected);
    }
}

#[test]
fn an_empty_row_shifts_no_result_unasked() {
    for (arguments, text, line, kept, skipped) in [
        ("- --format text", "a\r\n\r\nb\r\n  \r\n", 2, r#"["a","","b"]"#, r#"["a","b"]"#),
        ("- --no-header", "\na,b\n", 1, r#"[["",""],["a","b"]]"#, r#"[["a","b"]]"#),
        (
            "a.csv",
            "\nid,n\n,\n\n1,2\n,\n",
            3,
            r#"[{"id":"","n":""},{"id":"","n":""},{"id":"1","n":"2"}]"#,
            r#"[{"id":"1","n":"2"}]"#,
        ),
    ] {
        assert!(read_with(arguments, text).unwrap_err().starts_with(&format!("{line}: the row is empty")), "{text:?}");
        assert_eq!(read_with(&format!("{arguments} --empty-rows keep"), text).unwrap(), kept);
        assert_eq!(read_with(&format!("{arguments} --empty-rows skip"), text).unwrap(), skipped);
    }
}

#[test]
fn an_endless_input_is_refused() {
    for (name, byte) in [("a.json", b'['), ("a.jsonl", b'1'), ("a.csv", b'a'), ("a.csv", b','), ("a.csv", b'"')] {
        let read = file(name).read(Box::new(io::repeat(byte)), LIMITS);
        assert!(matches!(read, Err(InputError::Invalid { line: 1, .. })), "{name}");
    }
}

#[test]
fn inputs_and_line_numbers_continue_across_blocks() {
    let text = format!("id,b\r\n{}", "é,\"x\"\"y\"\r\n".repeat(30_000));
    let inputs: Vec<Value> = serde_json::from_str(&read("-", &text).unwrap()).unwrap();
    assert_eq!(inputs, vec![json!({"id": "é", "b": "x\"y"}); 30_000]);
    assert!(read("-", text + "1").unwrap_err().starts_with("30002: "));
}

proptest! {
    #[test]
    fn any_text_survives_each_format(texts in prop::collection::vec("[\\[\\]{},;\"\\\\ \r\n\taé]{0,12}", 1..5)) {
        let inputs: Vec<Value> = texts.iter().map(|text| json!({"id": "1", "text": text})).collect();
        let lines: Vec<String> = inputs.iter().map(Value::to_string).collect();
        let rows: Vec<String> = texts.iter().map(|text| format!("1,\"{}\"", text.replace('"', "\"\""))).collect();
        let array = serde_json::to_string_pretty(&inputs).unwrap();
        for content in [lines.join("\n"), array, format!("id,text\n{}", rows.join("\n"))] {
            prop_assert_eq!(&serde_json::from_str::<Vec<Value>>(&read("-", content).unwrap()).unwrap(), &inputs);
        }
    }
}
