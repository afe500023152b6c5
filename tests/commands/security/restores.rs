//! Revocations and removed users in restores.

use super::{Home, wait_for};
use crate::lock::BackgroundCommand;
use crate::process::{PINION, Server};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

impl Home {
    /// Founds another cluster under the same authority, and connects to it from now on.
    pub(super) fn found_again(&mut self, directory: &str) -> Server {
        self.done(&format!("init --secure --use-authority --data-dir {directory} --certs admin"));
        let store = self.start(directory, &[]);
        self.address.clone_from(&store.address);
        store
    }

    fn revoke_new_admin(&self, name: &str) {
        self.done(&format!("cert admin {name} --out {name} --certs admin"));
        self.done(&format!("cert revoke {name} --certs admin"));
    }

    fn revocation_files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path().join("b/changes")).into_iter().flatten();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == "revoked")).collect()
    }
}

#[test]
fn every_kind_of_restore_adds_the_revocations() {
    let (mut home, _old) = Home::secure();
    home.done("txn put app/1 secret --certs admin");
    home.revoke_new_admin("eve");
    home.done("backup create b --certs admin");
    let kinds = ["--no-settings", "--prefix app/", "--start a --only txn", "--until latest"];
    for (index, options) in kinds.into_iter().chain(["--continue"]).enumerate() {
        let _new = home.found_again(&format!("new-{index}"));
        home.revoke_new_admin(&format!("other-{index}"));
        home.done(&format!("restore b {options} --certs admin"));
        assert_eq!(home.done("txn get app/1 --certs admin"), "secret\n");
        home.soon_refused("txn get app/1 --certs eve", &["was revoked"]);
        home.refused(&format!("txn get app/1 --certs other-{index}"), &["was revoked"]);
    }
}

#[test]
fn a_caller_who_cannot_add_the_revocations_restores_no_key() {
    let (mut home, _old) = Home::secure();
    home.done("raw put app/1 secret --certs admin");
    home.revoke_new_admin("eve");
    home.done("backup create b --certs admin");
    let _new = home.found_again("new");
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("user whoami --certs app");
    let said = ["cannot restore the revocations", "permission denied", "no key was written"];
    home.refused("restore b --prefix app/ --only raw --certs app", &said);
    home.refused("restore b --certs eve", &["this command's certificate", "no key was written"]);
    assert_eq!(home.done("raw scan --certs admin"), "");
}

#[test]
fn a_caller_who_cannot_add_the_users_is_told_how_to_go_on() {
    let (home, _store) = Home::secure();
    home.done("user add app --write= --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("raw put a 1 --certs app");
    home.done("backup create b --certs admin");
    home.done("raw delete a --certs app");
    home.refused("restore b --certs app", &["permission denied", "--no-users", "--no-settings"]);
    home.done("restore b --no-users --no-settings --certs app");
    assert_eq!(home.done("raw get a --certs app"), "1\n");
}

#[test]
fn a_cluster_without_tls_keeps_the_revocations_for_later() {
    let (mut home, _old) = Home::secure();
    home.revoke_new_admin("eve");
    home.done("backup create b --certs admin");
    home.done("init --data-dir plain");
    let plain = home.start("plain", &[]);
    home.address.clone_from(&plain.address);
    home.done("restore b");
    home.done("cert store 1 --out plain/certs --certs admin");
    home.soon_done("user whoami --certs admin");
    home.soon_refused("user whoami --certs eve", &["was revoked"]);
}

#[test]
fn revocations_after_the_backup_come_from_later_backups_and_from_the_follower() {
    let (mut home, _old) = Home::secure();
    home.done("user add ada --write app/ --certs admin");
    home.done("cert client ada --out ada --certs admin");
    let first = home.done("backup --output json create b --certs admin");
    let first: serde_json::Value = first.parse().unwrap();
    let restore = format!("restore b --backup {} --certs admin", first["name"].as_str().unwrap());
    home.revoke_new_admin("eve");
    home.done("backup create b --certs admin");
    let old_address = home.address.clone();
    let new = home.found_again("first");
    home.done(&restore);
    home.soon_refused("user whoami --certs eve", &["was revoked"]);
    drop(new);

    home.address = old_address;
    let mut follow = Command::new(PINION);
    follow.args(["backup", "follow", "b", "--every", "100ms", "--certs", "admin", "--connect"]);
    let follower = BackgroundCommand::start(follow.arg(&home.address).current_dir(home.path()));
    wait_for(|| home.revocation_files().len() == 1);
    let earlier = home.revocation_files();
    home.done("user remove ada --certs admin");
    wait_for(|| !earlier[0].exists());
    drop(follower);
    home.done("cert client ada --out new-ada --certs admin");

    let _new = home.found_again("second");
    let [file] = &home.revocation_files()[..] else { panic!("the follower keeps one file") };
    let sound = fs::read(file).unwrap();
    fs::write(file, &sound[..sound.len() - 1]).unwrap();
    home.refused("backup verify b", &[".revoked is damaged"]);
    home.refused(&restore, &[".revoked is damaged", "no key was written"]);
    fs::write(file, sound).unwrap();
    home.done(&format!("{restore} --users --until latest"));
    home.done("user add ada --role ada --certs admin");
    home.soon_done("raw put app/1 1 --certs new-ada");
    home.refused("raw get app/1 --certs ada", &["was removed"]);
}

#[test]
fn a_user_without_the_right_to_leases_restores_no_leased_key() {
    let (home, _store) = Home::secure();
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("txn put app/plain 1 --certs app");
    let lease = home.done("lease grant 1h --certs app");
    home.done(&format!("txn put app/session 1 --lease {} --certs app", lease.trim()));
    home.done("backup create b --certs admin");
    home.done("txn delete-range --prefix app/ --certs app");
    home.refused("restore b --prefix app/ --certs app", &["administrator", "nothing was written"]);
    assert_eq!(home.done("txn scan --certs admin"), "");
    home.done("restore b --prefix app/p --certs app");
    assert_eq!(home.done("txn scan --certs admin"), "app/plain\t1\n");
}
