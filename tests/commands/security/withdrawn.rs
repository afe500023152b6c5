//! A restore brings back no right that was withdrawn after its backup.

use super::{Home, wait_for};
use crate::lock::BackgroundCommand;
use crate::process::{PINION, Server, text};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

impl Home {
    fn as_admin(&self, line: &str) -> String {
        self.done(&format!("{line} --certs admin"))
    }

    /// Makes a backup in `b`, and returns its name.
    fn back_up(&self) -> String {
        let made: Value = self.as_admin("backup --output json create b").parse().unwrap();
        made["name"].as_str().unwrap().to_owned()
    }

    /// Saves all commits so far in `b`, and returns the follower's file of the access table.
    fn follow_until_now(&self) -> PathBuf {
        let now: u64 = self.as_admin("txn timestamp").trim().parse().unwrap();
        let mut follow = Command::new(PINION);
        follow.args(["backup", "follow", "b", "--every", "100ms", "--certs", "admin", "--connect"]);
        let _follower =
            BackgroundCommand::start(follow.arg(&self.address).current_dir(self.path()));
        let files = || {
            let entries = fs::read_dir(self.path().join("b/changes")).into_iter().flatten();
            entries.flatten().map(|entry| entry.path())
        };
        let end = |path: PathBuf| path.file_stem()?.to_str()?.split_once('-')?.1.parse().ok();
        wait_for(|| files().filter_map(end).max() >= Some(now));
        files().find(|path| path.extension().is_some_and(|it| it == "access")).unwrap()
    }

    /// Restores `b` into a new cluster. Returns its store, and what the command has printed.
    fn restore_anew(&mut self, directory: &str, options: &str) -> (Server, Value, String) {
        let store = self.found_again(directory);
        let output = self.attempt(&format!("restore b {options} --output json --certs admin"));
        assert!(output.status.success(), "{}", text(&output.stderr));
        (store, text(&output.stdout).parse().unwrap(), text(&output.stderr))
    }

    /// Each user with its roles, and each role with the prefixes that it may read.
    fn rights(&self) -> Value {
        let list = |kind: &str, field: &str| -> Value {
            let listed = self.as_admin(&format!("{kind} list --output json"));
            let objects = listed.lines().map(|line| line.parse::<Value>().unwrap());
            objects.map(|it| (it[kind].as_str().unwrap().to_owned(), it[field].clone())).collect()
        };
        json!({"users": list("user", "roles"), "roles": list("role", "read")})
    }
}

/// Makes a backup, and then withdraws and grants rights. Returns the backup's name.
fn change_rights_after_backup(home: &Home) -> String {
    home.as_admin("user add removed --role admin");
    home.as_admin("user add demoted --role admin");
    home.as_admin("user add narrowed --read hr/ --read public/");
    home.as_admin("cert client narrowed --out narrowed");
    let first = home.back_up();
    for line in [
        "user remove removed",
        "role set guest --read public/",
        "user set demoted --role guest",
        "role set narrowed --read public/ --read shop/",
        "user limit narrowed --calls 500",
        "quota set shop --prefix shop/ --size 1G",
        "user add late --role guest",
        "txn put hr/salary secret",
        "txn put public/menu soup",
    ] {
        home.as_admin(line);
    }
    first
}

/// The rights that both the backup and the newest table grant.
fn common_rights() -> Value {
    json!({
        "users": {"demoted": ["guest"], "narrowed": ["narrowed"]},
        "roles": {"guest": ["public/"], "narrowed": ["public/"]},
    })
}

#[test]
fn the_followers_table_bounds_a_restore_to_any_time() {
    let (mut home, _old) = Home::secure();
    let first = change_rights_after_backup(&home);
    let before_last_change = home.as_admin("txn timestamp");
    home.as_admin("user add last");
    home.follow_until_now();
    let newest = home.rights();

    let (_latest, restored, said) = home.restore_anew("latest", "--until latest");
    assert_eq!(home.rights(), newest);
    assert_eq!(restored["left_out"], json!(["later_raw_writes", "withdrawn_rights"]));
    assert!(said.contains("those of demoted, narrowed, removed"), "{said}");
    home.soon_done("txn get public/menu --certs narrowed");
    home.refused("txn get hr/salary --certs narrowed", &["may not read"]);

    let until = format!("--until {} --prefix hr/ --users", before_last_change.trim());
    for (directory, options) in [("time", until), ("named", format!("--backup {first}"))] {
        let _new = home.restore_anew(directory, &options);
        assert_eq!(home.rights(), common_rights());
        assert!(home.as_admin("user list").contains("500 calls/s"));
        assert!(home.as_admin("quota list").contains("shop/"));
    }
}

#[test]
fn a_later_backup_bounds_a_restore_and_a_damaged_one_stops_it() {
    let (mut home, _old) = Home::secure();
    let restore = format!("restore b --backup {}", change_rights_after_backup(&home));
    let manifest = home.path().join("b").join(home.back_up()).join("manifest");
    let sound = fs::read(&manifest).unwrap();
    let _new = home.found_again("new");
    fs::write(&manifest, &sound[..100]).unwrap();
    let said = ["the newest users", "manifest", "nothing was written", "--no-users"];
    home.refused(&format!("{restore} --certs admin"), &said);
    home.as_admin(&format!("{restore} --no-users"));
    assert_eq!(home.rights(), json!({"users": {}, "roles": {}}));

    fs::write(&manifest, sound).unwrap();
    // This cluster has a user with the rights of the backup, which the restore must not approve.
    home.as_admin("user add demoted --role admin");
    home.refused(&format!("{restore} --certs admin"), &["\"demoted\" with other rights"]);
    home.as_admin("user remove demoted");
    home.as_admin(&restore);
    assert_eq!(home.rights(), common_rights());
}

#[test]
fn without_the_followers_table_a_removed_user_still_stays_out() {
    let (mut home, _old) = Home::secure();
    change_rights_after_backup(&home);
    home.as_admin("user add removed --role guest");
    home.as_admin("cert client removed --out successor");
    let table = home.follow_until_now();
    let _new = home.found_again("new");
    fs::write(&table, &fs::read(&table).unwrap()[..100]).unwrap();
    home.refused("backup verify b", &[".access is damaged"]);
    home.refused("restore b --until latest --certs admin", &[".access is damaged", "--no-users"]);

    // A follower of 0.6.0 writes no such file.
    fs::remove_file(table).unwrap();
    let said = text(&home.attempt("restore b --until latest --certs admin").stderr);
    assert!(said.contains("has saved no later ones"), "{said}");
    home.refused("txn get hr/salary --certs successor", &["there is no user removed"]);
}

#[test]
fn a_restore_gives_a_user_its_own_leases_and_none_of_a_removed_namesake() {
    let (mut home, _old) = Home::secure();
    let add_with_lease = |home: &Home, folder: &str| {
        home.as_admin(&format!("user add ada --role {folder}"));
        home.as_admin(&format!("cert client ada --out {folder}"));
        home.soon_done(&format!("user whoami --certs {folder}"));
        let lease = home.done(&format!("lease grant 1h --certs {folder}")).trim().to_owned();
        home.done(&format!("txn put {folder}/key 1 --lease {lease} --certs {folder}"));
        lease
    };
    for role in ["first", "second"] {
        home.as_admin(&format!("role set {role} --write {role}/"));
    }
    let first = add_with_lease(&home, "first");
    let backup = home.back_up();
    home.as_admin("user remove ada");
    let second = add_with_lease(&home, "second");
    let revoke = |lease: &str| format!("lease revoke {lease} --certs second");
    home.refused(&revoke(&first), &["another user's"]);
    home.follow_until_now();

    let _new = home.restore_anew("new", "--until latest");
    home.soon_done(&revoke(&second));
    home.refused(&revoke(&first), &["another user's"]);
    assert_eq!(home.as_admin("txn scan"), "first/key\t1\n");

    // This cluster has never removed its `ada`, who is the second one.
    let _other = home.found_again("other");
    home.as_admin("user add ada --write second/");
    home.as_admin(&format!("restore b --backup {backup} --prefix first/"));
    home.soon_done("user whoami --certs second");
    home.refused(&revoke(&first), &["another user's"]);
    assert!(home.as_admin(&format!("lease show {first}")).ends_with("\tada\nfirst/key\n"));
}
