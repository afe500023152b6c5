//! `pinion cluster recover` lists a bad block, and gives it up.

use super::cluster::cluster;
use super::process::{Server, assert_refused, run, scratch, text};
use pinion_client::{Changes, Client, Options};
use serde_json::{Value, json};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The table and the offset of these bytes.
fn find(directory: &Path, needle: &[u8]) -> Option<(PathBuf, usize)> {
    let files = std::fs::read_dir(directory.join("regions/5")).ok()?;
    files.filter_map(|file| Some(file.ok()?.path())).find_map(|path| {
        let bytes = std::fs::read(&path)
            .ok()
            .filter(|it| it[it.len().saturating_sub(48)..].starts_with(b"PINTABLE"))?;
        Some((path, bytes.windows(needle.len()).position(|it| it == needle)?))
    })
}

/// Starts a store whose only table has a bad block with key 50. Also returns that table.
fn damaged_store(home: &Path) -> (Server, PathBuf) {
    let (directory, settings) = (home.join("store"), home.join("small.toml"));
    std::fs::write(&settings, "[tree]\nmemtable_size = \"64K\"\ncompress = false\n").unwrap();
    let options = ["--config", settings.to_str().unwrap()];
    let server = Server::start(&directory, &options);
    let address = [server.address.parse().unwrap()];
    let client = Client::connect_blocking(&address, Options::default()).unwrap();
    let put = |changes: Changes, number| {
        let value = format!("value-{number:03}-{}", "x".repeat(1000));
        changes.put(format!("key\x1b{number:03}").as_bytes(), value.as_bytes())
    };
    client.blocking().atomic_write((0..100).fold(Changes::default(), put)).unwrap();
    let created = run(&["backup", "--connect", &server.address, "create", &backups(home)]);
    assert!(created.status.success(), "{}", text(&created.stderr));
    super::cluster::wait_until(&server.address, |_| find(&directory, b"value-050-").is_some());
    assert!(server.stop().success());
    let (path, offset) = find(&directory, b"value-050-").unwrap();
    let table = std::fs::File::options().write(true).open(&path).unwrap();
    table.write_all_at(&[0; 16], offset as u64).unwrap();
    (Server::start(&directory, &options), path)
}

fn backups(home: &Path) -> String {
    home.join("backups").to_str().unwrap().to_owned()
}

#[test]
fn a_bad_block_is_listed_and_given_up_and_backups_go_on() {
    let home = scratch();
    let ((server, table), backups) = (damaged_store(home.path()), backups(home.path()));
    let backup = ["backup", "--connect", &server.address, "--output", "json"];
    let create = || run(&[&backup[..], &["create", &backups]].concat());

    let before = std::fs::read(&table).unwrap();
    let listed = cluster(&server, "recover");
    let shown = text(&listed.stdout);
    assert_eq!(listed.status.code(), Some(1), "{shown}");
    assert!(shown.contains(table.to_str().unwrap()) && !shown.contains('\x1b'), "{shown}");
    let listed: Value = text(&cluster(&server, "recover --output json").stdout).parse().unwrap();
    let block = &listed["damaged_blocks"][0];
    assert_eq!((&block["store"], &block["file"]), (&json!(1), &json!(table)), "{listed}");
    let [start, end] = ["start", "end"].map(|bound| block["keys"][bound].as_str().unwrap());
    assert!((start..end).contains(&r"txn:key\x1b050"), "{listed}");
    assert!(cluster(&server, "--dry-run recover --damaged --yes").status.success());
    assert_eq!(std::fs::read(&table).unwrap(), before);
    assert_refused(&create(), 3, &["pinion cluster recover"]);

    let done = cluster(&server, "recover --damaged --yes --output json");
    assert!(text(&done.stderr).contains("giving up the values from txn:key"), "{done:?}");
    let done: Value = text(&done.stdout).parse().unwrap();
    assert_eq!(done["keys_given_up"], listed["keys_without_copy"]);
    assert!(cluster(&server, "status --wait").status.success());
    assert_refused(&cluster(&server, "recover --damaged --yes"), 3, &["nothing to recover"]);

    // A follower must not pass the loss in silence, and goes on from the next backup.
    let follow = [&backup[..], &["follow", &backups]].concat();
    let ended = run(&follow);
    assert!(text(&ended.stderr).contains("--fresh, and follow again"), "{ended:?}");
    let fresh = run(&[&backup[..], &["create", "--fresh", &backups]].concat());
    let saved: Value = text(&fresh.stdout).parse().unwrap();
    assert!((95..100).contains(&saved["keys"].as_u64().unwrap()), "{saved}");
    let mut follower = Command::new(super::process::PINION);
    let mut follower = follower.args(follow).stderr(Stdio::piped()).spawn().unwrap();
    let said = std::io::BufReader::new(follower.stderr.take().unwrap());
    let gap = std::io::BufRead::lines(said).map(Result::unwrap).find(|it| it.contains("a gap"));
    follower.kill().unwrap();
    follower.wait().unwrap();
    assert!(gap.as_ref().is_some_and(|it| it.contains("following from")), "{gap:?}");
}
