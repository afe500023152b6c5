//! The tables of `--key-field`.

use super::{random_bytes, read, records};
use serde_json::{Value, json};

#[test]
fn each_row_becomes_an_object_with_its_cells() {
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let separator = random.choice([",", ";", "\t", "|"]).unwrap();
        let end = random.choice(["\n", "\r\n"]).unwrap();
        let quotes_all = random.bool();
        let width = random.usize(1..6);
        let key_column = random.usize(..width);
        let mut text = random.choice(["", "\u{feff}"]).unwrap().to_owned();
        let mut cell = || String::from_utf8_lossy(&random_bytes(&mut random)).into_owned();
        let mut titles: Vec<_> = (0..width).map(|column| format!("t{column}")).collect();
        titles[key_column] = "id".to_owned();
        let mut rows = vec![titles.clone()];
        for _ in 0..4 {
            let mut row: Vec<_> = (0..width).map(|_| cell()).collect();
            row[key_column].insert(0, 'k');
            rows.push(row);
        }
        let quoted = |cell: &String| {
            let is_quoted = quotes_all
                || cell.contains(['"', '\r', '\n', '\u{feff}'])
                || cell.contains(separator);
            if is_quoted { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell.clone() }
        };
        // The separator of a single column cannot be detected.
        let option = if width == 1 && separator != "\t" {
            format!("--separator {separator}")
        } else {
            String::new()
        };
        let file = if separator == "\t" { "f.tsv --quotes" } else { "f.csv.gz" };
        for row in &rows {
            text += &(row.iter().map(quoted).collect::<Vec<_>>().join(separator) + end);
        }
        let found = records(&text, &format!("{file} --key-field id {option}")).unwrap();
        assert_eq!(found.len(), 4, "seed {seed}");
        for (record, row) in found.iter().zip(&rows[1..]) {
            let fields = titles.iter().zip(row).map(|(title, cell)| (title.clone(), json!(cell)));
            let document: Value = serde_json::from_slice(&record.value).unwrap();
            assert_eq!(document, Value::Object(fields.collect()), "seed {seed}");
            assert_eq!(record.key, row[key_column].as_bytes(), "seed {seed}");
        }
    }
}

#[test]
fn tables_are_read_as_programs_write_them() {
    let usual = r#"007={"n":"1,5","id":"007"}"#;
    for (text, options, expected) in [
        ("n;id\r\n1,5;007\r\n;\r\n", "f.csv", usual),
        ("sep=^\nn^id\n1,5^007\n", "f.csv", usual),
        ("# note\n\n n \tid \n1,5\t007\n", "f.tsv --header", usual),
        ("\"n\"\t\"id\"\n\"1,5\"\t007\n", "- --format tsv", usual),
        ("Export\nn,id\n\"1,5\",007\n", "f.CSV.ZST --skip-lines 1", usual),
        (",n,id,,\n0,\"1,5\",007,\n", "f.csv", usual),
        ("n,id\n\"1,5\",007\n\u{feff}n,id\n", "f.csv", usual),
        ("n,id,n,\n\"1,5\",007,a,b,c\n", "f.csv --extra-cells ignore", usual),
        ("\"a\n\"\"b\";id\n1;2\n", "f.csv --separator ;", r#"2={"a\n\"b":"1","id":"2"}"#),
        ("id\n#1\n", "f.csv", r##"#1={"id":"#1"}"##),
        ("id,n\n\\x41,\n", "f.csv", r#"\x41={"id":"\\x41","n":""}"#),
        ("id,n\n\\x41,\n", "f.csv --escapes", r#"A={"id":"\\x41","n":""}"#),
        ("id,n\n41,x\n", "f.csv --hex", r#"A={"id":"41","n":"x"}"#),
        ("id,n\n", "f.csv", ""),
        ("", "f.csv", ""),
    ] {
        assert_eq!(read(text, &format!("{options} --key-field id")), expected, "{text:?}");
    }
    assert_eq!(read("\"\",n\nx,1\n", "f.csv --key-field="), r#"x={"":"x","n":"1"}"#);
}

#[test]
fn a_wrong_table_is_named_with_its_line_and_cause() {
    for (text, file, cause) in [
        (&b"\nID,n\n"[..], "f.csv", "no column `id`, but there is `ID`"),
        (b"\nExport;\nid;n\n", "f.csv", "has `Export`, ``; pass --skip-lines 2"),
        (b"\nid,n,n\n", "f.csv", "`n` is repeated in column 3"),
        (b"id,,n\n1,2,3\n", "f.csv", "column 2 has `2`, but no title"),
        (b"id,n,m\n1,2\n", "f.csv", "has 2 cells, but the header has 3"),
        (b"id,n,m\n1,Lee, Ann,\n", "f.csv", "has 4 cells, but the header has 3"),
        (b"id,n\n,2\n", "f.csv", "the key is empty"),
        (b"id,n\n1,K\xf6ln\n", "f.csv", "not UTF-8"),
        (b"id,n\n1,\"2\n3,4\n", "f.csv", "never closed"),
        (b"id\tn\tm\n1\t\"a\nb\"\t2\n", "f.tsv", "--quotes"),
        (b"\nid,n\n", "-", "--format csv"),
    ] {
        let error = format!("{:#}", records(text, &format!("{file} --key-field id")).unwrap_err());
        assert!(error.starts_with("line 2 of ") && error.contains(cause), "{error}");
    }
    assert!(records("1,2\n", "f.csv --key-field 1 --no-header").is_err());
}
