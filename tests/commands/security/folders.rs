//! What `pinion cert` writes or passes, a store accepts.

use super::Home;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::process::Command;

#[test]
fn a_renewal_leaves_the_files_to_those_who_read_them() {
    let home = Home::new();
    let path = |file: &str| home.path().join(file);
    let readers =
        |file: &str| path(file).metadata().map(|it| (it.uid(), it.mode() & 0o777)).unwrap();
    home.done("cert authority admin");
    fs::create_dir(path("data")).unwrap();
    // Only root can give the directory to another user.
    let is_root = chown(path("data"), Some(4711), None).is_ok();
    let (user, _) = readers("data");
    home.done("cert store 1 --out data/certs --certs admin");
    assert_eq!(
        [readers("data/certs"), readers("data/certs/tls.key")],
        [(user, 0o700), (user, 0o600)]
    );
    fs::set_permissions(path("data/certs/tls.key"), fs::Permissions::from_mode(0o640)).unwrap();
    if is_root {
        chown(path("data/certs/tls.crt"), Some(0), None).unwrap();
        home.refused("cert show data/certs", &["tls.crt can be read only by root"]);
    }
    home.done("cert store 1 --out data/certs --new-key --with-authority --certs admin");
    for (file, mode) in [("tls.crt", 0o600), ("tls.key", 0o640), ("ca.key", 0o640)] {
        assert_eq!(readers(&format!("data/certs/{file}")), (user, mode), "{file}");
    }
    home.done("cert show data/certs");
}

#[test]
#[ignore = "needs openssl"]
fn an_intermediate_signs_for_those_who_trust_only_its_root() {
    let home = Home::new();
    let run = |commands: &str| {
        let make = "make() { name=$1; shift; mkdir $name; openssl req -x509 -newkey ed25519 -noenc \
                    -keyout $name/ca.key -out $name/ca.crt -subj /O=shop/CN=$SUBJECT $@; }";
        let mut shell = Command::new("sh");
        let output = shell.args(["-ec", &format!("{make}; {commands}")]).current_dir(home.path());
        let output = output.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run("SUBJECT=root; make root -days 2; make twin; SUBJECT=issuer
         make issuer -CA root/ca.crt -CAkey root/ca.key
         make unable -CA root/ca.crt -CAkey root/ca.key -addext basicConstraints=CA:FALSE");
    home.done("cert admin ada --out ada --certs root");
    let shown = home.done("cert admin ada --out ada --certs issuer");
    assert!(shown.contains("when an authority of its chain expires"), "{shown}");
    home.done("cert trust ada --certs root");
    home.done("cert show ada");
    home.refused("cert trust ada --certs twin", &["renew it first"]);
    run("openssl x509 -in ada/tls.crt -out own; mv own ada/tls.crt");
    home.refused("cert show ada", &["lacks an intermediate"]);

    home.refused("cert store 1 --out none --certs unable", &["lack CA:TRUE"]);
    assert!(!home.path().join("none").exists(), "a key alone would keep a store from starting");
    fs::write(home.path().join("ada/token"), "pinion_a").unwrap();
    home.refused("cert admin ada --out ada --certs root", &["has a token"]);
}
