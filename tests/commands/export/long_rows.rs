//! Tables with one very long row.

use super::ExportBed;
use crate::process::{PINION, assert_refused};
use std::process::Command;

const LINE_BYTES: usize = 8 << 20;
/// A vector for each cell of such a line takes more than this.
const MEMORY_KIB_MAX: usize = 128 << 10;

#[test]
fn millions_of_cells_are_refused_within_a_multiple_of_their_line() {
    let bed = ExportBed::new();
    for (command, head, part, line) in [
        ("import raw a --format csv", "key,value\n", "1,", "line 2"),
        ("import raw a --format csv", "key,value\n", "\"\",", "line 2"),
        ("import raw a --format csv", "key,value,", "a,", "line 1"),
        ("import raw a --format csv --key-field id", "id,", "a,", "line 1"),
        ("import raw a --format tsv --key-field id", "id\tn\n", "1\t", "line 2"),
        ("raw batch-put a", "", "\t1", "line 1"),
        ("txn run a", "put\t", "1\t", "line 1"),
    ] {
        bed.write("a", &[head, &part.repeat(LINE_BYTES / part.len()), "\n"].concat());
        let done = Command::new("sh")
            .args(["-c", &format!("ulimit -d {MEMORY_KIB_MAX} && exec \"$0\" {command}"), PINION])
            .env("PINION_CONNECT", &bed.server.address)
            .current_dir(&bed.files)
            .output()
            .unwrap();
        assert_refused(&done, 2, &[line]);
        assert!(done.stderr.len() < 1000, "{command}");
    }
}
