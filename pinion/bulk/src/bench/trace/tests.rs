//! Traces as people have them.

use super::super::plan::tests::{mutations, with_file};
use crate::compression::tests::{gzip, long_zstd};

const TWITTER: &str = "1583020800,a,b,5,10,1,set,60\n1583020800,c,1,7,1,gets,0\n\
                       1583020802,c,1,1,2,incr,0\n1583020802,c,1,0,2,delete,0\n";
const PLAIN: &str = "# a comment\n0 put a\\x20b 10 1.5\n\n0.25\tGET c\n0.25 scan a 5\n";

fn read(bytes: &[u8], flags: &str) -> Result<Vec<String>, String> {
    let (plan, _file) = with_file(&format!("raw {flags} --trace"), bytes)?;
    let mut all = Vec::new();
    let read = plan.trace.unwrap().read(|it, _| {
        let key = it.key.escape_ascii();
        all.push(format!("{:?} {} '{key}' {} {:?}", it.time, it.kind.name(), it.size, it.ttl));
        true
    });
    read.unwrap();
    Ok(all)
}

#[test]
fn twitters_requests_count_from_the_first_and_are_spread_over_their_second() {
    let expected = [
        "0ns update 'a,b  ' 10 60s",
        "500ms read 'c' 7 0ns",
        "2s read-modify-write 'c' 1 0ns",
        "2.5s delete 'c' 0 0ns",
    ];
    let zstd = |bytes: &[u8]| zstd::encode_all(bytes, 1).unwrap();
    for packed in [gzip, zstd, long_zstd].map(|compress| compress(TWITTER.as_bytes())) {
        assert_eq!(read(&packed, "").unwrap(), expected);
        assert!(read(&packed[..packed.len() - 3], "").unwrap_err().contains("cut or damaged"));
    }
    let saved = format!("\u{feff}timestamp,key\n{TWITTER}").replace('\n', "\r\n");
    assert_eq!(read(saved.as_bytes(), "").unwrap(), expected);
    assert_eq!(read(TWITTER.as_bytes(), "--speed 2 --duration 1.1s").unwrap(), expected[..3]);
}

#[test]
fn plain_requests_keep_their_times() {
    let expected =
        ["0ns update 'p/a b' 10 1.5s", "250ms read 'p/c' 0 0ns", "250ms scan 'p/a' 5 0ns"];
    assert_eq!(read(PLAIN.as_bytes(), "--key-prefix p/").unwrap(), expected);
}

#[test]
fn a_quoted_key_has_the_same_meaning_with_each_separator() {
    for separator in [" ", "\t", ",", ";"] {
        let text = "0_get_\"a\"\n0.5_get_\"b, \"\"c\"_4\n".replace('_', separator);
        let expected = ["0ns read 'a' 0 0ns", "500ms read 'b, \\\"c' 4 0ns"];
        assert_eq!(read(text.as_bytes(), "").unwrap(), expected, "{text}");
    }
}

#[test]
fn commands_of_redis_are_operations() {
    let text = "0.0 DEL a\n0 UNLINK a\n0 SETEX a 4 9\n0 IncrBy a 2\n0 EXISTS a\n";
    let expected = [
        "0ns delete 'a' 0 0ns",
        "0ns delete 'a' 0 0ns",
        "0ns update 'a' 4 9s",
        "0ns read-modify-write 'a' 2 0ns",
        "0ns read 'a' 0 0ns",
    ];
    assert_eq!(read(text.as_bytes(), "").unwrap(), expected);
}

#[test]
fn a_request_that_is_slightly_out_of_order_keeps_its_place() {
    for (stamps, expected) in
        [("7.5 7.499 7.75 7.749 8", "0ns 0ns 250ms 250ms 500ms"), ("7 8 7 9", "0ns 1s 1.5s 2s")]
    {
        let text = stamps.replace(' ', " get a\n") + " get a";
        let requests = read(text.as_bytes(), "").unwrap();
        assert_eq!(requests.join(" ").replace(" read 'a' 0 0ns", ""), expected);
    }
    let drifting = read(b"7.5 get a\n6.75 get a\n6.25 get a\n", "").unwrap_err();
    assert!(drifting.starts_with("line 3 of ") && drifting.contains("not sorted"), "{drifting}");
}

#[test]
fn only_columns_of_results_lose_the_meaning_of_their_position() {
    for (titles, ttl) in [("result_size ttl", "9s"), ("sz hit_ttl", "9s"), ("size latency", "0ns")]
    {
        let text = format!("time op key {titles}\n0 put a 4 9\n");
        assert_eq!(read(text.as_bytes(), "").unwrap(), [format!("0ns update 'a' 4 {ttl}")]);
    }
}

#[test]
fn a_wrong_line_is_named_with_its_cause() {
    for (text, cause) in [
        ("5,a,1,1,1,get,0\n5,a,1,1", "cut"),
        ("5,a,1,1,1,get,0\n5,a,1,1,1,get,", "cut"),
        ("5,a,1,1,1,get,0\n3,a,1,1,1,get,0", "not sorted"),
        ("5,a,1,1,1,get,0\n5,a,1,1,1,touch,0", "`touch`"),
        ("5,a,1,1,1,get,0\n5,a,99999999999,1,1,get,0", "over the limit"),
        ("5,a,1,1,1,get,0\n#REF!,a,1,1,1,get,0", "no number of seconds"),
        ("0 get a\n1 put a", "needs a size"),
        ("0 get a\n1 put a 999999999", "over the limit"),
        ("0 get a\nnan get a", "no number of seconds"),
        ("\n# nothing", "without a request"),
    ] {
        let error = read(text.as_bytes(), "").unwrap_err();
        assert!(error.starts_with("line 2 of ") && error.contains(cause), "{error}");
    }
}

#[test]
fn any_text_is_read_or_refused_with_a_line() {
    let table = "key;time;op\n\"a\";2030-01-31 14:05:00,5+01:00;get\n";
    for text in [TWITTER, PLAIN, table].into_iter().flat_map(mutations) {
        match read(text.as_bytes(), "") {
            Ok(requests) => assert!(!requests.is_empty(), "{text}"),
            Err(error) => assert!(error.starts_with("line "), "{text}: {error}"),
        }
    }
}

#[test]
fn the_load_has_each_key_once_however_few_it_can_remember() {
    let line = |it| format!("0 get {} {}\n", it % 100, if it < 100 { it % 2 * it } else { 1 });
    let text: String = (0..300).map(line).collect();
    let (plan, _file) = with_file("raw --trace", text.as_bytes()).unwrap();
    let mut loads = [0; 100];
    let read = plan.trace.unwrap().read_load(8, |entry, _| {
        loads[super::length(entry.size)] += 1;
        true
    });
    assert_eq!((read.ok(), loads), (Some(()), std::array::from_fn(|size| size % 2)));
}
