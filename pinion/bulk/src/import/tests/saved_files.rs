//! Tables that were joined or edited. Each is read rightly, or is refused.

use super::{read, records};
use crate::rows::CELLS_MAX;

#[track_caller]
fn assert_refused(text: &str, arguments: &str, line: u64, cause: &str) {
    let error = format!("{:#}", records(text, arguments).expect_err(text));
    assert!(error.starts_with(&format!("line {line} of ")) && error.contains(cause), "{error}");
}

#[test]
fn a_row_with_two_meanings_is_refused_and_each_has_an_option() {
    let cases: &[(_, _, _, &[_])] = &[
        (
            "sku\tpieces\n1001\t4\n",
            "f.tsv",
            1,
            &[("--header", "1001=4"), ("--no-header", "sku=pieces&1001=4")],
        ),
        ("#chrom\tstart\n1\t5\n2\t5\" disk\n", "f.tsv", 1, &[("--header", "1=5&2=5\" disk")]),
        ("Report,\nid,name\na,1\n", "f.csv --header", 2, &[("--skip-lines 1", "a=1")]),
        ("Date\t2024-02-01\nkey\tvalue\na\t1\n", "f.tsv", 2, &[("--skip-lines 1", "a=1")]),
        ("a\t1\n# b\t2\n", "f.tsv", 2, &[("--no-header", "a=1&# b=2")]),
        (
            "key\tvalue\na\t\"x\ny\tz\"\n",
            "f.tsv",
            2,
            &[("--quotes", "a=x\ny\tz"), ("--no-quotes", "a=\"x&y=z\"")],
        ),
        ("a\t\"x\ny\tz\"\n", "f.tsv", 1, &[("--quotes", "a=x\ny\tz")]),
        ("a\t\"x\n#y\"\n", "f.tsv", 1, &[("--quotes", "a=x\n#y")]),
        ("key\tvalue\na\t\"x, y\"\n", "f.tsv", 2, &[("--quotes", "a=x, y")]),
        (
            "key\tvalue\tnote\na\t1\t\"x\nb\ty\"\n",
            "f.tsv --extra-cells ignore",
            2,
            &[("--quotes", "a=1")],
        ),
        ("key,value\na,1\n , \n", "f.csv", 3, &[("--no-escapes", "a=1& = ")]),
        (
            "key,value\n\u{feff}a,1\n",
            "f.csv",
            2,
            &[("--escapes", "a=1"), ("--no-escapes", "\u{feff}a=1")],
        ),
        (
            "sep=\t\na\t1\n",
            "f.tsv",
            1,
            &[("--skip-lines 1", "a=1"), ("--no-header --escapes", "sep==&a=1")],
        ),
        ("sep=,\nid,name\na,1\n", "f.csv --header", 1, &[("--skip-lines 1", "a=1")]),
        ("key,value\na,1\nValue,Key\n2,b\n", "f.csv", 3, &[("--header", "a=1&b=2")]),
        (",key,value\n0,a,1\nx,b,2\n", "f.csv", 3, &[("--extra-cells ignore", "a=1&b=2")]),
        (",id\nx,a\n", "f.csv --key-field id", 2, &[("--extra-cells ignore", r#"a={"id":"a"}"#)]),
        ("sku\tprice ($)\na\t1.50\n", "f.tsv", 1, &[("--header", "a=1.50")]),
        ("id\tsales_2024\n1\t5\n2\t6\n", "f.tsv", 1, &[("--header", "1=5&2=6")]),
        ("Stock\t2024\nsku\tprice\na\t1\n", "f.tsv", 2, &[("--skip-lines 2", "a=1")]),
        ("Stock,2024\nsku,price\na,1\n", "f.csv --header", 2, &[("--skip-lines 1", "a=1")]),
        (
            "key,value,note\na,1,x\nremark,key,value\ny,b,2\n",
            "f.csv --extra-cells ignore",
            3,
            &[("--header", "a=1&b=2")],
        ),
        ("id\na\nID\n", "f.csv --key-field id", 3, &[("--header", r#"a={"id":"a"}"#)]),
    ];
    for (text, file, line, meanings) in cases {
        for (option, expected) in *meanings {
            assert_refused(text, file, *line, option);
            assert_eq!(read(text, &format!("{file} {option}")), *expected, "{text:?}");
        }
    }
}

#[test]
fn a_file_with_one_meaning_needs_no_option() {
    for (text, file, expected) in [
        ("key,value\r\na,1\nb,2\r\n", "f.csv", "a=1&b=2"),
        ("key,value\r\r\na,1\r\r\nb,2\r\r\n", "f.csv", "a=1&b=2"),
        ("key,value\ra,\"1\n\"\rb,2\r", "f.csv", "a=1\n&b=2"),
        ("\u{feff}a\t1\n\u{feff}b\t2\n", "f.tsv --no-escapes", "a=1&b=2"),
        ("key,value\n\" \",\n", "f.csv", " ="),
        ("key\tvalue\na\t\"No\", she said\n", "f.tsv", "a=\"No\", she said"),
        ("key,value\na,1\nttl_ms,value,key\n5,2,b\n", "f.csv", "a=1&b=2@5"),
        ("key,value,ttl_ms\nkey,value,\n", "f.csv", "key=value"),
        ("key,value\na,1\nkey,value\n", "f.csv --escapes", "a=1&key=value"),
        ("id,name\na,1\n\u{feff}ID, Name\nb,2\n", "f.csv --header", "a=1&b=2"),
        ("cafe\tbeef\n61\t62\n63\t64\n", "f.tsv --hex --skip-lines 1", "a=b&c=d"),
        ("key,value,note\na,1,x\nNote,KEY,value\ny,b,2\n", "f.csv --extra-cells ignore", "a=1&b=2"),
        ("key,value,note\nkey,value,5\n", "f.csv --extra-cells ignore", "key=value"),
        ("sep=;\nkey;value\na;1\nsep=;\nkey;value\nb;2\n", "f.csv --header", "a=1&b=2"),
        ("sep=,\nid\na\nsep=,\nid\n", "f.csv --key-field id --header", r#"a={"id":"a"}"#),
        ("Report,\nid,n\na,1\nReport,\nid,n\nb,2\n", "f.csv --header --skip-lines 1", "a=1&b=2"),
        ("Report,\nid,n\nReport,\nn,id\n", "f.csv --key-field id --skip-lines 1", ""),
        ("a\t1\na\t2\na\t1\n", "f.tsv --skip-lines 1", "a=2&a=1"),
        ("id\tabc1\nx\tabc2\ny\t3\n", "f.tsv", "id=abc1&x=abc2&y=3"),
        ("id,a,b\n3,id,b\n", "f.csv --key-field id", r#"3={"id":"3","a":"id","b":"b"}"#),
        ("id,a b\na_b,id\nB,2\n", "f.csv --key-field id", r#"2={"id":"2","a b":"B"}"#),
        ("id,n\n , \n", "f.csv --key-field id", ""),
    ] {
        assert_eq!(read(text, file), expected, "{text:?}");
    }
    assert_eq!(records("cafe\tbeef\n61\t62\n63\t64\n", "f.tsv --hex").unwrap().len(), 3);
}

#[test]
fn a_row_that_no_option_settles_is_refused_with_its_cause() {
    assert_refused("key,value\na,x\ry,z\n", "f.csv", 2, "single CR");
    assert_refused("id,name\na,1\nname,id\n2,b\n", "f.csv --header", 3, "reverse order");
    assert_refused("id, n\na, 1\n", "f.csv --key-field id", 1, "spaces after their separators");
    for header in ["n,id", "id,n,other", "m,id,n,other"] {
        assert_refused(&format!("id,n,m\n{header}\n"), "f.csv --key-field id", 2, "like a header");
    }
}

#[test]
fn a_header_with_other_columns_is_data_only_with_an_option() {
    for text in [
        "id,name\nx,A\nid,city\n",
        "id,name\n1,A\ncity,id\n",
        "id,2023\nx,5\nid,2024\n",
        "id,name,a,b,c\nx,A,1,2,3\nid,name,d,e,f\n",
        "id,name,city\nx,A,Ely\nsku,name,city\n",
        "id,name,city\nx,A,Ely\ncity,sku,name\n",
    ] {
        assert_refused(text, "f.csv --key-field id", 3, "--single-header");
        assert_eq!(records(text, "f.csv --key-field id --single-header").unwrap().len(), 2);
    }
    assert_refused("Log,\nkey,value\nLog,\na,1\n", "f.csv --skip-lines 1", 3, "no header follows");
}

#[test]
fn kept_cells_keep_the_quotes_that_they_need() {
    let rows = "a,\"x,y\",z\nb,x,\"y,z\"\nc,\"x\",\"5\"\"\"\nd,5\",z\ne,\"x,y\"\n";
    let expected = "a=\"x,y\",z&b=x,\"y,z\"&c=x,\"5\"\"\"&d=5\",z&e=x,y";
    for (header, option) in [("key,value", ""), ("code,name,city", "--header")] {
        let arguments = format!("f.csv --extra-cells keep {option}");
        assert_eq!(read(&format!("{header}\n{rows}"), &arguments), expected);
    }
}

#[test]
fn a_value_may_have_more_cells_than_a_row_is_split_into() {
    for count in CELLS_MAX - 3..CELLS_MAX {
        let value = "1,".repeat(count) + "\"x,y\",";
        let found = read(&format!("key,value\na,{value}\n"), "f.csv --extra-cells keep");
        assert!(found == format!("a={value}"), "{count}");
    }
}

#[test]
fn a_further_header_sets_the_order_of_the_rows_below_it() {
    let expected = r#"1={"id":"1","Größe":"a","n":"x"}&2={"id":"2","Größe":"b","n":"y"}"#;
    for part in [
        "id,Größe,n\n2,b,y\n",
        "n,id,Größe\ny,2,b\n",
        "GRÖßE,N,ID\r\nb,y,2\r\n",
        "\u{feff}n , id ,Größe \ny,2,b\n",
        "\u{feff}\"Größe\",\"id\", \"n\"\nb,2,y\n",
        ",n,Größe,id,\n0,y,b,2,\n",
    ] {
        for option in ["", "--escapes", "--no-escapes"] {
            let text = format!("id,Größe,n\n1,a,x\n{part}");
            assert_eq!(read(&text, &format!("f.csv --key-field id {option}")), expected);
        }
    }
    assert_eq!(
        read("word,n\nword,1\n", "f.csv --key-field word"),
        r#"word={"word":"word","n":"1"}"#
    );
    assert_eq!(read("a,A\nA,a\n1,2\n", "f.csv --key-field a"), r#"2={"a":"2","A":"1"}"#);
}
