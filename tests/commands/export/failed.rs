//! The stream of an export that fails.

use super::{ExportBed, rows};
use crate::process::{assert_refused, text};
use rustix::fs::{CWD, Mode, mkfifoat};
use std::fs::File;
use std::io::Read as _;

#[test]
fn no_import_takes_the_stream_of_an_export_that_fails_at_once() {
    let bed = ExportBed::new();
    bed.told("raw put a 1 --cf write");
    let unused = pinion_harness::server::free_port().unwrap();
    for options in [String::new(), format!(" --connect 127.0.0.1:{unused} --timeout 100ms")] {
        let failed = bed.run(&format!("export raw -{options}"));
        assert!(!failed.status.success());
        assert_refused(&bed.pipe("import raw -", &text(&failed.stdout)), 2, &["has failed"]);
    }
    for name in ["f.csv.gz", "f.jsonl.zst"] {
        let pipe = bed.files.join(format!("pipe-{name}"));
        mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
        let export = bed.spawn(&format!("export raw pipe-{name}"));
        std::fs::write(bed.files.join(name), std::fs::read(pipe).unwrap()).unwrap();
        assert_refused(&export.wait_with_output().unwrap(), 2, &["--cf write"]);
        assert_refused(&bed.run(&format!("import raw {name}")), 2, &["data is cut"]);
    }
}

#[test]
fn no_import_takes_the_stream_of_an_export_that_has_lost_its_store() {
    let source = ExportBed::new();
    let target = ExportBed::new();
    // An export cannot keep so many pages in memory while nobody reads its pipe.
    source.write("in.tsv", &rows(30_000, &"v".repeat(40)));
    source.told("import raw in.tsv");
    let begin = |name: &'static str, options: &str| {
        let pipe = source.files.join(name);
        mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
        let export = source.spawn(&format!("export raw {name} --timeout 1s{options}"));
        let mut stream = File::open(pipe).unwrap();
        let mut bytes = vec![0];
        stream.read_exact(&mut bytes).unwrap();
        (name, export, stream, bytes)
    };
    let exports = [begin("f.jsonl", ""), begin("f.csv", ""), begin("f.tsv", " --no-header")];
    drop(source.server);
    for (name, export, mut stream, mut bytes) in exports {
        stream.read_to_end(&mut bytes).unwrap();
        assert_refused(&export.wait_with_output().unwrap(), 3, &["incomplete"]);
        std::fs::write(target.files.join(name), bytes).unwrap();
        assert_refused(&target.run(&format!("import raw {name}")), 2, &["has failed"]);
    }
}
