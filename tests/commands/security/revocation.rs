//! Those who are shut out stay out.

use super::{Home, wait_for};
use std::fs;

#[test]
fn a_revoked_key_stays_out_after_a_renewal_and_without_the_system_region() {
    let (mut home, first) = Home::secure();
    let tokens = home.done("token create --join --count 2 --certs admin");
    let join = |(name, token)| home.start(name, &["--join", &first.address, "--join-token", token]);
    let others: Vec<_> = ["s2", "s3"].into_iter().zip(tokens.lines()).map(join).collect();
    home.done("cluster status --wait --timeout 60s --certs admin");
    home.done("cert admin eve --out eve --certs admin");
    fs::create_dir(home.path().join("copy")).unwrap();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        fs::copy(home.path().join("eve").join(file), home.path().join("copy").join(file)).unwrap();
    }
    home.done("cert admin eve --out eve --certs admin");
    home.done("cert revoke eve --certs admin");
    home.done("cert admin eve --out eve --certs admin");
    for folder in ["copy", "eve"] {
        home.soon_refused(&format!("user whoami --certs {folder}"), &["was revoked", "--new-key"]);
    }
    home.done("cert admin eve --out eve --new-key --certs admin");
    home.done("user whoami --certs eve");

    wait_for(|| home.read("s1/shut-out").starts_with("key "));
    drop((others, first));
    let alone = home.start("s1", &[]);
    home.address.clone_from(&alone.address);
    home.done("user whoami --certs eve");
    home.refused("user whoami --certs copy", &["was revoked"]);
}

#[test]
fn a_removed_users_certificates_stay_refused_when_the_name_is_used_again() {
    let (mut home, store) = Home::secure();
    home.done("user add ada --write a --certs admin");
    home.done("cert client ada --out old --certs admin");
    home.done("cert client ada --out unused --certs admin");
    home.soon_done("raw put a 1 --certs old");
    home.done("user remove ada --certs admin");
    home.done("cert client ada --out early --certs admin");
    home.done("user add ada --write a --certs admin");
    home.done("cert client ada --out new --certs admin");
    let check = |home: &Home| {
        for folder in ["new", "early"] {
            home.soon_done(&format!("raw get a --certs {folder}"));
        }
        for folder in ["old", "unused"] {
            home.refused(&format!("raw get a --certs {folder}"), &["user ada was removed"]);
        }
    };
    check(&home);
    drop(store);
    let store = home.start("s1", &[]);
    home.address.clone_from(&store.address);
    check(&home);

    home.refused("cert allow admin --certs admin", &["not for a user"]);
    home.refused("cert allow unused --certs new", &["permission denied"]);
    home.done("cert allow unused --certs admin");
    home.soon_done("raw get a --certs unused");
    home.refused("raw get a --certs old", &["was removed"]);
    home.done("cert revoke old --certs admin");
    home.refused("cert allow old --certs admin", &["was revoked"]);
    home.done("user remove ada --certs admin");
    home.refused("cert allow unused --certs admin", &["there is no user ada"]);
    home.done("user add ada --write a --certs admin");
    for folder in ["unused", "new"] {
        wait_for(|| {
            let said = home.attempt(&format!("raw get a --certs {folder}")).stderr;
            crate::process::text(&said).contains("was removed")
        });
    }
}

#[test]
fn a_revoked_token_is_refused() {
    let (home, _store) = Home::secure();
    home.done("user add ada --write a --certs admin");
    let written = home.done("token create ada --out ada --certs admin");
    let id = written.split_whitespace().last().unwrap();
    home.soon_done("raw put a 1 --certs ada");
    assert!(home.done("token list --certs admin").contains(id));
    home.done(&format!("token revoke {id} --certs admin"));
    home.soon_refused("raw get a --certs ada", &["was revoked"]);
    assert!(!home.done("token list --certs admin").contains(id));
}

#[test]
fn a_command_that_takes_access_away_says_what_is_left() {
    let (home, _store) = Home::secure();
    let notes = |line: &str| {
        let output = home.attempt(&format!("{line} --certs admin"));
        assert!(output.status.success(), "{line}: {output:?}");
        crate::process::text(&output.stderr)
    };
    let says = |line: &str, parts: &[&str]| {
        let said = notes(line);
        assert!(parts.iter().all(|part| said.contains(part)), "{line}: {said}");
    };
    notes("role set wide --read a --read b");
    notes("user add ada --write a/1 --role wide");
    notes("cert client ada --out ada");
    let [first, second] = ["first", "second"].map(|out| {
        let written = home.done(&format!("token create ada --out {out} --certs admin"));
        written.split_whitespace().last().unwrap().to_owned()
    });
    assert_eq!(notes("role set wide --read a"), "");
    says("role set wide --read c", &["user ada may still read \"a/1\" \"c\", and write \"a/1\""]);
    says("user set ada --role ada", &["may still read \"a/1\",", "`cert admin ada`"]);
    says(&format!("token revoke {first}"), &[&second, "a certificate with the name ada"]);
    assert!(!notes("cert revoke ada").contains(&first));
    says("cert revoke ada", &[&second, "for another key"]);
    says("user remove ada", &["`cert admin ada`", "the role ada is left"]);

    fs::write(home.path().join("s1/certs/allow-plain"), "").unwrap();
    wait_for(|| notes("cert revoke ada").contains("store 1 still lets everybody in"));
}
