//! Traces and files of YCSB, as other programs and people write them.

use super::{ReportBed, first_line};
use crate::process::assert_refused;
use std::process::Output;

const REPLAY: &str = "--speed max --connections 1 --trace";

fn bench(bed: &ReportBed, options: &str, text: &str) -> Output {
    std::fs::write(bed.directory.path().join("file"), text).unwrap();
    bed.command(&format!("bench raw --reports none {options} file")).output().unwrap()
}

#[test]
fn a_trace_means_the_same_in_each_form() {
    let bed = ReportBed::new();
    let checksum = |text| {
        let done = bench(&bed, REPLAY, text);
        assert_refused(&done, 0, &["2 requests in 1.50s"]);
        first_line(&done)["options"]["trace_checksum"].as_str().unwrap().to_owned()
    };
    let with_gap = "time\top\tkey\tsize\tttl\n0\tget\ta\t\t60\n1.5\tget\tb";
    assert_eq!(checksum(with_gap), checksum("0 get a 0 60\n1.5 get b"));
    let expected = checksum("0 put a 10 60\n1.5 get b,\\x20c");
    for text in [
        "0, put, a, 10.0, 60\n,,,,\n1.5,GET,\"b, c\",,",
        "sep=;\n0;put;a;10;60\n1,5;get;b, c",
        "0\tput\ta\t10\t60\n1.5\tget\t\"b, c\"",
        "0;a;1;10;7;set;60\n1.5;b, c;4;0;7;get;0",
        "time\tkey\tkey size\tvalue size\tclient\top\tttl\n\
         0\ta\t1\t1E+01\t7\tset\t60\n1.5\tb, c\t4\t0\t7\tget\t0",
        ",Key,TTL,host,Time (ms),op,value_size\n0,a,60,x,0,set,10\n1,\"b, c\",,y,1500,get,",
        "time op key ttl size\n0 put a 60 10\ntime op key ttl size\n1.5 get \"b, c\"",
        "time op key written expiry\n0 put a 10 60\n1.5 get b,\\x20c",
        "2028-02-29 23:59:59 put a 10 60\n2028-03-01 00:00:00,500 get b,\\x20c",
        "2030-01-01T05:30:00+05:30,a,1,10,7,set,60\n2029-12-31 23:00:01.5-01,b, c,4,0,7,get,0",
    ] {
        assert_eq!(checksum(text), expected, "{text}");
    }
}

#[test]
fn an_ambiguous_trace_is_refused_with_its_line_and_cause() {
    let bed = ReportBed::new();
    for (text, cause) in [
        ("2030-01-01T00:00:00Z get a\n2030-01-01T00:00:01 get a", "without a zone"),
        ("0 get a\n2030-01-01T00:00:01Z get a", "the first one is a number"),
        ("\n01/02/2030 10:00:00,get,a", "is not like"),
        ("\n2030-02-30T10:00:00Z,get,a", "is not like"),
        ("\n1900000000000,get,a", "time_ms"),
        ("0,get,a\n\"1,234\",get,a", "no number of seconds"),
        ("\nMy trace\n0 get a", "no request or header"),
        ("0;get;a\n1;put;a;2.000", "no whole number"),
        ("0\tget\ta\n1\tget\tb, c", "no whole number"),
        ("0,get,a\n1,get,\"a", "never closed"),
        ("time,op,key\n1,get,a,5", "other cells than the header"),
        ("key,op,size\na,get,5", "no column `time`"),
        ("time,op,key,size,bytes\n0,get,a,5,6", "2 columns that mean `size`"),
    ] {
        assert_refused(&bench(&bed, REPLAY, text), 2, &["line 2 of", cause]);
    }
}

#[test]
fn a_replay_misses_the_keys_that_the_trace_missed() {
    let round = |rest: fn(u32) -> String| (0..6000).map(rest).collect::<String>();
    let text = [
        round(|key| format!("0 get k{key} 0\n")),
        round(|key| format!("1 get k{key} 5\n")),
        "2 scan old 1\n2 get old 5\n".to_owned(),
    ];
    let done = bench(&ReportBed::new(), "--speed max --trace", &text.concat());
    assert_refused(&done, 0, &["loaded 1 key", "6000 of its 12001 reads have no value"]);
    assert_eq!(first_line(&done)["not_found"], 12_000);
}

#[test]
fn the_proportions_of_ycsb_are_weights_and_only_misspelled_properties_are_refused() {
    let bed = ReportBed::new();
    let options = "--records 10 --operations 2000 --seed 1 --workload-file";
    let bindings = "redis.host=h\nurl=u\nreadPreference=primary\nkudu_table_num_replicas=3";
    let done = bench(&bed, options, &format!("readproportion=0.15\n{bindings}"));
    assert_refused(
        &done,
        0,
        &["updateproportion=0.05 by default", "readPreference, redis.host, url"],
    );
    let reads = first_line(&done)["reads"].as_u64().unwrap();
    assert!((1400..1600).contains(&reads), "{reads}");
    for name in ["recordCount", "record_count", "records", "taget", "writeproportion", "readprop"] {
        let done = bench(&bed, options, &format!("readproportion=300\n{name}=1"));
        assert_refused(&done, 2, &["line 2 of", name]);
    }
}
