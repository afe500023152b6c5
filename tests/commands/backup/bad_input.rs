//! Backups that are damaged or incomplete, destinations that fail, and secrets.

use super::{attempt, command, create, done, dump, files_of, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

fn flipped(file: &[u8], destination: usize) -> Vec<u8> {
    let mut file = file.to_vec();
    file[destination] ^= 2;
    file
}

/// A manifest with another text, and with the right checksum.
fn forged(manifest: &[u8], old: &str, new: &str) -> Vec<u8> {
    let json = text(&manifest[16..manifest.len() - 4]).replace(old, new);
    let file = [&manifest[..16], json.as_bytes()].concat();
    [&file[..], &crc32fast::hash(&file).to_le_bytes()].concat()
}

#[test]
fn a_bad_file_is_named_and_nothing_is_written() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let refused = |line, said: &[&str]| assert_refused(&attempt(home, &server, line), 3, said);
    done(home, &server, "raw put key value");
    refused("backup create b --incremental", &["no complete backup", "without --incremental"]);
    let [base, last] = ["b", "b --incremental"].map(|it| create(home, &server, it));
    let archive = attempt(home, &server, "backup create -").stdout;
    done(home, &server, "raw delete key");
    let file = |backup: &str, suffix| {
        let path = files_of(&home.join("b").join(backup), suffix).remove(0);
        (fs::read(&path).unwrap(), path)
    };
    let [data, index, manifest] =
        [file(&base, ".data"), file(&last, ".index"), file(&last, "manifest")];
    let outside = forged(&manifest.0, "\"file\":\"", "\"file\":\"../../\\u001b");
    for ((whole, path), bad, said) in [
        (&data, Some(flipped(&data.0, 20)), "is damaged"),
        (&data, Some(data.0[..20].to_vec()), "is cut short"),
        (&data, None, "needs its base"),
        (&index, Some(flipped(&index.0, 50)), "is damaged"),
        (&index, None, "is missing"),
        (&manifest, Some(manifest.0[..100].to_vec()), "cut short"),
        (&manifest, Some(flipped(&manifest.0, 8)), "has format 3"),
        (&manifest, Some(b"Dear diary, today I made a backup.".to_vec()), "not such a file"),
        (&manifest, Some(outside), "is not the name of an index in its own folder"),
    ] {
        bad.map_or_else(|| fs::remove_file(path), |bad| fs::write(path, bad)).unwrap();
        let name = path.strip_prefix(home).unwrap().to_str().unwrap();
        refused("backup verify b", &[name, said]);
        refused("restore b", &[name, said]);
        if path == &manifest.1 {
            refused("backup list b", &[name, said]);
            refused("backup prune b --keep 1", &[name, "nothing was removed"]);
        }
        fs::write(path, whole).unwrap();
    }
    for cut in [0, 100, 1500, archive.len() - 1600] {
        fs::write(home.join("cut.tar"), &archive[..cut]).unwrap();
        refused("restore cut.tar", &["cut.tar is invalid"]);
    }
    fs::remove_dir_all(home.join("b").join(&base)).unwrap();
    refused("backup list b", &[&format!("{last} needs the missing {base}")]);
    refused("backup create b --incremental", &[&base, "is missing"]);
    refused("restore nowhere", &["cannot open nowhere"]);
    assert_eq!(dump(home, &server).concat(), "");
    fs::write(home.join("whole.tar"), archive).unwrap();
    done(home, &server, "restore whole.tar");
    assert_eq!(dump(home, &server).concat(), "key\tvalue\n");
}

#[test]
fn a_destination_that_is_full_or_goes_away_is_named() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    done(home, &server, "raw put a 1");
    done(home, &server, &format!("txn put b {}", "x".repeat(2000)));
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = command(home, &server, "backup create -").stdout(full).output().unwrap();
    assert_refused(&output, 3, &["/start to standard output", "No space left"]);
    assert!(!done(home, &server, "txn safe-point").contains("backup-"), "a hold stays");
    assert_refused(&attempt(home, &server, "backup create no/b"), 3, &["directory no/b"]);

    // Each region takes a second at the rate below, and ends with a file.
    let keys: Vec<_> = (0..60).map(|number| format!("c{number}")).collect();
    let puts: Vec<_> = keys.iter().map(|key| format!("put\t{key}\t{:01000}\n", 0)).collect();
    fs::write(home.join("puts"), puts.concat()).unwrap();
    done(home, &server, "txn run puts");
    done(home, &server, &format!("cluster split --txn {}", keys.join(" ")));
    let slow = command(home, &server, "backup create b --rate 1000 --parallel 1").spawn().unwrap();
    let folder = || files_of(&home.join("b"), "").pop();
    wait_for(|| folder().is_some_and(|folder| !files_of(&folder, ".part").is_empty()));
    fs::rename(home.join("b"), home.join("away")).unwrap();
    let said = ["cannot write b/", "the same command continues"];
    assert_refused(&slow.wait_with_output().unwrap(), 3, &said);
    fs::rename(home.join("away"), home.join("b")).unwrap();
    assert_refused(&attempt(home, &server, "restore b"), 3, &["unfinished", "no complete backup"]);
    done(home, &server, "raw put later 1");
    assert_refused(&attempt(home, &server, "backup create b"), 0, &["continuing"]);
    let listed = json(home, &server, "backup list b");
    assert_eq!((listed.len(), &listed[1]["keys"]), (2, &63.into()));
    assert_eq!(listed[1]["base"], listed[0]["name"]);
    done(home, &server, "backup verify b");

    let other = Server::start(&home.join("other"), &[]);
    assert_refused(&attempt(home, &other, "backup create b"), 3, &["a destination of its own"]);
}

#[test]
fn a_flag_that_does_not_fit_the_destination_is_refused() {
    let scratch = scratch();
    let home = scratch.path();
    let server = Server::start(&scratch.path().join("store"), &[]);
    for (line, flag) in [
        ("backup create - --hold 1h", "--hold"),
        ("backup create b --instance-credentials", "--instance-credentials"),
        ("restore b --users --no-users", "--no-users"),
    ] {
        assert_refused(&attempt(home, &server, line), 2, &[flag]);
    }
    assert!(!home.join("b").exists());
    let mut create = command(home, &server, "backup create b");
    assert_refused(&create.env("PINION_INSTANCE_CREDENTIALS", "true").output().unwrap(), 0, &[]);
}

/// Refuses one request, and quotes its headers as S3 does when a signature is wrong.
fn refuse_one(listener: &TcpListener) {
    let (mut stream, _) = listener.accept().unwrap();
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let request = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
    assert!(request.contains("hush-token"), "{request}");
    let body = format!("<Error><Code>SignatureDoesNotMatch</Code><Of>{request}</Of></Error>");
    let head = format!("HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).unwrap();
}

#[test]
fn s3_needs_credentials_and_no_message_has_them() {
    let scratch = scratch();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let list = |destination: &str, more: &[(&str, &str)]| {
        let mut command = std::process::Command::new(crate::process::PINION);
        command.args(["backup", "list", destination]).current_dir(&scratch).env_clear();
        for name in ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"] {
            command.env(name, format!("http://{address}"));
        }
        let output = command.env("AWS_ALLOW_HTTP", "true").envs(more.to_vec()).output().unwrap();
        assert!(!text(&output.stderr).contains("hush"), "{}", text(&output.stderr));
        output
    };
    let id = ("AWS_ACCESS_KEY_ID", "hush-id");
    let (key, token) = (("AWS_SECRET_ACCESS_KEY", "hush-key"), ("AWS_SESSION_TOKEN", "hush-token"));
    let endpoint = format!("http://user:hush@{address}");
    for (destination, variables, said) in [
        ("s3://bucket/b", &[][..], "credentials for S3 are missing"),
        ("s3://bucket/b", &[id, ("AWS_SECRET_ACCESS_KEY", "")], "credentials for S3 are missing"),
        ("s3://bucket/b", &[key, ("AWS_ACCESS_KEY_ID", "hush\n")], "AWS_ACCESS_KEY_ID has a"),
        ("s3://bucket/b", &[id, key, ("AWS_ENDPOINT_URL", &endpoint)], "without credentials"),
        ("s3://id:hush@bucket/b", &[id, key], "without credentials"),
        (&endpoint, &[id, key], "a destination is a directory"),
    ] {
        assert_refused(&list(destination, variables), 2, &[said]);
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "a request was sent");
    listener.set_nonblocking(false).unwrap();
    let server = std::thread::spawn(move || refuse_one(&listener));
    let said = ["cannot list s3://bucket/b", "SignatureDoesNotMatch", "(hidden)"];
    assert_refused(&list("s3://bucket/b", &[id, key, token]), 3, &said);
    server.join().unwrap();
}
