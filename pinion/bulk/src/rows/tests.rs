//! Rows as dumps, editors and spreadsheets write them.

use super::*;
use clap::Parser;
use std::io::Cursor;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    format: FileArguments,
}

fn pairs(text: &str, options: &str) -> anyhow::Result<Vec<Record>> {
    let format = Command::parse_from(format!("load f {options}").split_whitespace()).format;
    let mut pairs = Pairs::new(Cursor::new(text.to_owned()), &format, Notation::Plain)?;
    let read = std::iter::from_fn(|| pairs.record().transpose());
    let read = read.map(|found| found.map(|(_, record)| record)).collect::<Result<_, _>>()?;
    pairs.rows.refuse_doubt().map(|()| read)
}

fn read(text: &str, options: &str) -> String {
    let pairs = pairs(text, options).unwrap().into_iter();
    let pairs: Vec<_> = pairs.map(|pair| [pair.key, pair.value].join(&b'=')).collect();
    String::from_utf8(pairs.join(&b'&')).unwrap()
}

#[test]
fn an_ambiguous_file_is_refused_with_the_option_that_settles_it() {
    for (text, line, option, expected) in [
        ("\"a\"\t\"1\"\n", 1, "--quotes", "a=1"),
        ("\"a\"\t\"1\"\n", 1, "--no-quotes", "\"a\"=\"1\""),
        ("\"a\"\t1\n\"b\"\t2\n", 1, "--quotes", "a=1&b=2"),
        ("a\t1\nb\t\"5\"\" disk\"\n", 2, "--quotes", "a=1&b=5\" disk"),
        ("a\t\"x\ty\"\n", 1, "--quotes", "a=x\ty"),
        ("a\t\"x\r\n\r\ny\"\r\nb\t\r\n", 1, "--quotes", "a=x\r\n\r\ny&b="),
        ("a\t\"x\ny\"\n", 1, "--quotes", "a=x\ny"),
        ("Key\tValue\na\t1\n", 1, "--header", "a=1"),
        ("Key\tValue\na\t1\n", 1, "--no-header", "Key=Value&a=1"),
        ("key\tvalue\n", 1, "--no-header", "key=value"),
        ("a\t1\tx\nb\t2\ty\n", 1, "--extra-cells ignore", "a=1&b=2"),
        ("Export\t\n\t\nid\tname\na\t1\n", 3, "--skip-lines 3", "a=1"),
        ("My export\t\n\t\na\t1\n", 1, "--header", "a=1"),
        ("Export\na\t1\n", 1, "--skip-lines 1", "a=1"),
        ("\na;1,5\n", 2, "--separator ';'", "a=1,5"),
        ("a 1\n", 1, "--separator space", "a=1"),
        ("a\t1\t\n", 1, "--extra-cells ignore", "a=1"),
        ("a\t1\t2\r\n", 1, "--extra-cells keep", "a=1\t2"),
        ("a\tD:\\x41\n", 1, "--no-escapes", "a=D:\\x41"),
        ("a\t1\nb\tD:\\x41\\\\\n", 2, "--escapes", "a=1&b=D:A\\"),
    ] {
        let error = format!("{:#}", pairs(text, "").unwrap_err());
        assert!(error.starts_with(&format!("line {line} of f: ")), "{error}");
        assert!(error.contains(option), "{error}");
        assert_eq!(read(text, &option.replace('\'', "")), expected);
    }
}

#[test]
fn data_that_resembles_quotes_titles_or_comments_is_data() {
    for text in [
        "a\t\"a JSON string\"\nb\t\"\"",
        "\"a\"\t1\nb\t2",
        "\"a\"\t\"1\"\nb\t{\"c\":2}",
        "id\tname",
        "a\\\tD:\\xml\\new",
        "key\tvalue\nkey2\tvalue2",
        " \t\n#a\t1,2;3",
    ] {
        assert_eq!(read(text, ""), text.replace('\t', "=").replace('\n', "&"));
    }
    assert_eq!(read("# note\n\t\n  \na\t1\t2\n", ""), "a=1\t2");
}

#[test]
fn a_first_row_that_stands_out_looks_like_a_header() {
    for (text, options, is_header) in [
        ("iata\televation\nAMS\t-3\nlhr\t25\n", "", true),
        ("Kunde\tStraße\n17\tAm Hang\n18\tMarkt\n", "", true),
        ("country\tcapital\nPeru\tLima\nMali\tBamako\n", "", true),
        ("Country\tCity\nPeru\tLima\nMali\tBamako\n", "", true),
        ("iata\televation\nAMS\t-3\nLHR\t25\n", "--no-header", false),
        ("iata\televation\nAMS\t-3\nLHR\t25\n", "--header", false),
        ("Chad\tNdjamena\nPeru\tLima\nMali\tBamako\n", "", false),
        ("color\tred\nsize\t5\nshape\tround\n", "", false),
        ("name\tada\nage\t36\nzip\t1010\n", "", false),
        ("user1\tada\nuser2\t5\nuser3\t6\n", "", false),
    ] {
        let refusal = pairs(text, options).err().map(|error| error.to_string());
        assert_eq!(refusal.is_some(), is_header, "{text:?} {options}");
        assert!(refusal.is_none_or(|it| it.contains("look like titles")));
    }
}

#[test]
fn broken_quotes_are_refused() {
    for (text, cause) in [("a\t\"1\nb\t2\n", "never closed"), ("a\t\"1\"2\n", "closing quote")] {
        let error = format!("{:#}", pairs(text, "--quotes").unwrap_err());
        assert!(error.starts_with("line 1") && error.contains(cause), "{error}");
    }
}

#[test]
fn no_short_pair_is_misread_from_a_dump_or_from_quoted_cells() {
    let pieces = ["", "\"", "#", " ", "\t", "\n", "\\", "a", "\u{feff}"];
    let cells: Vec<_> = pieces.iter().flat_map(|a| pieces.map(|b| [a, b].concat())).collect();
    let show = |cell: &str| Notation::Plain.show(cell.as_bytes());
    let quote = |cell: &str| format!("\"{}\"", show(cell).replace('"', "\"\""));
    for key in &cells[1..] {
        for value in &cells {
            let expected = format!("{key}={value}");
            let options = if key == "\"\"" { "--no-quotes --escapes" } else { "--escapes" };
            assert_eq!(read(&format!("{}\t{}\n", show(key), show(value)), options), expected);
            let quoted = format!("{}\t{}\r\n", quote(&format!("k{key}")), quote(value));
            assert_eq!(read(&quoted, "--quotes --escapes"), format!("k{expected}"));
        }
    }
}

#[test]
fn rows_of_any_width_are_split_into_their_own_cells() {
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let has_quotes = random.bool();
        let pieces = if has_quotes { &["a", "\"", "\t", "\n"][..] } else { &["a", "\""] };
        let mut expected = Vec::new();
        let mut text = String::new();
        for _ in 0..5 {
            let mut cells = vec![b"k".to_vec()];
            text.push('k');
            for _ in 0..random.usize(..5) {
                let cell: String =
                    (0..random.usize(..6)).map(|_| *random.choice(pieces).unwrap()).collect();
                if has_quotes && (cell.contains(['"', '\t', '\n']) || random.bool()) {
                    text.extend(["\t\"", &cell.replace('"', "\"\""), "\""]);
                } else {
                    text.extend(["\t", &cell]);
                }
                cells.push(cell.into_bytes());
            }
            text.push('\n');
            expected.push(cells);
        }
        let option = if has_quotes { "--quotes" } else { "--no-quotes" };
        let format = Command::parse_from(["load", "f", option]).format;
        let mut rows = Rows::of_steps(Cursor::new(text), &format, Notation::Plain).unwrap();
        let next = || rows.read(|_| false, |_, cells| Ok(cells.to_vec())).unwrap();
        assert_eq!(std::iter::from_fn(next).collect::<Vec<_>>(), expected, "seed {seed}");
    }
}
