//! Tests of chains that the program `openssl` makes.

use super::*;
use crate::{Authority, Credentials, Folder, Gate, Key, Kind, ShutOut};
use pinion_runtime::wall_clock;
use pinion_types::StoreId;
use std::process::Command;

pinion_harness::supervise_tests!();

const DAY: Duration = Duration::from_hours(24);

/// `make NAME SUBJECT SIGNER OPTION...` makes a certificate and its key. `root`, `issuer` and `own`
/// make a store's chain, in which the last `-days` counts. `pack` joins it again after a change.
const FUNCTIONS: &str = r#"
make() {
  name=$1 subject=$2 by=${3:+-CA $3.crt -CAkey $3.key}
  shift 3
  openssl genpkey -out $name.key -algorithm ${KEY:-EC -pkeyopt ec_paramgen_curve:${CURVE:-P-256}}
  openssl req -config /dev/null -x509 -key $name.key -out $name.crt -subj "$subject" $by \
    -days 365 -addext subjectKeyIdentifier=hash "$@"
}
is_ca="-addext basicConstraints=CA:TRUE"
root() { make root /CN=root "" -days 900 "$@"; }
issuer() { make issuer /CN=issuer root -days 800 "$@"; }
own() {
  make tls "${OWNER:-/O=shop/OU=pinion-store/CN=store-1}" issuer \
    -addext "subjectAltName=${HOSTS:-DNS:a.example}" "$@"
}
pack() { cat issuer.crt >> tls.crt; cp root.crt ca.crt; }
from_own() { own "$@"; pack; }
from_issuer() { issuer "$@"; from_own; }
from_root() { root "$@"; from_issuer $is_ca; }
"#;

struct Made(tempfile::TempDir);

impl Made {
    /// A store's folder that is in order, after these commands.
    fn new(commands: &str) -> Self {
        let made = Self(tempfile::tempdir().unwrap());
        made.run(&format!("from_root $is_ca; {commands}"));
        made
    }

    fn run(&self, commands: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{FUNCTIONS}{commands}")]).current_dir(self.0.path());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{commands}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn folder(&self) -> Folder {
        Folder::new(self.0.path())
    }

    fn store(&self) -> Result<Credentials, crate::Error> {
        Credentials::of_store_at(self.folder(), Some("a.example".to_owned()))
    }

    fn chain(&self, now: Duration) -> Chain {
        let read = |name| self.folder().certificates(name).unwrap();
        Chain::new(read(Folder::CHAIN), &read(Folder::AUTHORITIES), now)
    }
}

#[track_caller]
fn assert_says(said: Option<String>, part: &str) {
    let said = said.unwrap_or_default();
    assert!(said.contains(part), "{part:?} is not in {said:?}");
}

#[test]
#[ignore = "needs openssl"]
fn a_store_that_cannot_start_names_the_cause() {
    for (commands, said) in [
        ("own", "lacks an intermediate: ca.crt does not have the authority \"CN=issuer\""),
        ("own; cat issuer.crt tls.crt > both; mv both tls.crt", "wrong order"),
        ("from_own -addext extendedKeyUsage=clientAuth", "lacks serverAuth"),
        ("from_issuer $is_ca -addext extendedKeyUsage=serverAuth", "issuer\", which is not made"),
        ("from_own $is_ca", "need CA:FALSE"),
        ("from_issuer -addext basicConstraints=CA:FALSE", "issuer\", which may not sign"),
        ("from_issuer $is_ca -addext 'nameConstraints=permitted;DNS:b'", "name constraints"),
        ("CURVE=P-521 own; pack", "tls.key has a key on the curve P-521"),
        ("CURVE=secp256k1 issuer $is_ca; from_own", "which has a key on the curve secp256k1"),
        (
            "CURVE=P-521 root $is_ca; from_issuer $is_ca",
            "root\", which has a key on the curve P-521",
        ),
        ("KEY='RSA -pkeyopt rsa_keygen_bits:1024' own; pack", "an RSA key of 1024 bits"),
        ("KEY='RSA -pkeyopt rsa_keygen_bits:1024' issuer $is_ca; from_own", "of 1024 bits"),
        ("from_own -sha1", "is signed with ECDSA and SHA-1"),
        ("from_issuer $is_ca -sha512", "issuer\", which is signed with ECDSA and SHA-512"),
    ] {
        assert_says(Made::new(commands).store().err().map(|it| it.to_string()), said);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_store_that_clients_must_refuse_starts_and_is_unfit() {
    let unfit = |commands| Gate::new(Made::new(commands).store().unwrap(), false).unfit();
    for commands in
        ["", "HOSTS='DNS:*.x.example,DNS:A.example' own; pack", "from_root $is_ca -sha1"]
    {
        assert_eq!(unfit(commands), None, "{commands}");
    }
    for (commands, said) in [
        ("HOSTS=DNS:b.example own; pack", "is for b.example, and not for the advertised host a."),
        ("HOSTS=email:a@example own; pack", "names no host"),
        ("from_own -addext keyUsage=cRLSign", "lacks digitalSignature"),
        ("from_issuer $is_ca -addext keyUsage=cRLSign", "lacks keyCertSign"),
        ("from_root -addext basicConstraints=CA:FALSE", "root\", which may not sign"),
        ("from_root -addext basicConstraints=CA:TRUE,pathlen:0", "has the path length 0"),
    ] {
        assert_says(unfit(commands), said);
    }
    let gate = Gate::new(Made::new("").store().unwrap(), false);
    let keys = [gate.credentials().certificate().unwrap().key_id].into();
    gate.shut_out(&ShutOut { keys, ..ShutOut::default() });
    assert_says(gate.unfit(), "was revoked");
}

#[test]
#[ignore = "needs openssl"]
fn a_chain_expires_with_its_first_certificate() {
    for (commands, name) in [
        ("from_issuer $is_ca -days 2", "issuer"),
        ("from_root $is_ca -days 2", "root"),
        ("from_root $is_ca -days 2; cat issuer.crt >> ca.crt", "root"),
        ("from_root $is_ca -days 2; root $is_ca; cat root.crt >> ca.crt", "root"),
        ("make old /CN=old root $is_ca -days 2; cat old.crt >> tls.crt", "old"),
    ] {
        let (made, now) = (Made::new(commands), wall_clock());
        let (credentials, chain) = (made.store().unwrap(), made.chain(now));
        let expires = credentials.certificate().unwrap().chain_expires();
        assert!((now + DAY..now + 3 * DAY).contains(&expires), "{commands}");
        assert_eq!(credentials.authority_expires(), Some(expires));
        assert_eq!(chain.fault(expires), None);
        assert_says(chain.fault(expires + DAY), &format!("\"CN={name}\", which has expired"));
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_client_does_not_open_a_folder_that_no_store_takes() {
    let client = |commands| Made::new(&format!("OWNER=/O=shop/OU=pinion-admin/CN=a; {commands}"));
    let open = |commands| Credentials::open(client(commands).0.path());
    assert_says(open("from_own -sha1").err().map(|it| it.to_string()), "SHA-1");
    // The stores may trust an authority that the client does not need.
    assert_says(open("own").unwrap().fault(), "lacks an intermediate");
    let (made, later) = (client("from_issuer $is_ca -days 2"), wall_clock() + 3 * DAY);
    assert_says(made.chain(later).unusable(later), "\"CN=issuer\", which has expired");
}

#[test]
#[ignore = "needs openssl"]
fn a_reload_does_not_replace_a_fit_certificate_by_an_unfit_one() {
    let made = Made::new("HOSTS=DNS:b.example own; pack");
    let credentials = made.store().unwrap();
    let reload = |commands| {
        made.run(commands);
        credentials.reload().map_err(|error| error.to_string())
    };
    assert_eq!(reload("HOSTS=DNS:c.example own; pack"), Ok(true));
    assert_eq!(reload("from_own"), Ok(true));
    assert_says(reload("HOSTS=DNS:b.example own; pack").err(), "advertised host");
    assert_says(reload("OWNER=/O=bank/OU=pinion-store/CN=store-1 own; pack").err(), "\"bank\"");
    assert_eq!(credentials.fault(), None);
}

#[test]
#[ignore = "needs openssl"]
fn an_authority_signs_only_what_a_store_takes() {
    let sign = |commands: &str, host: &str| {
        let made = Made::new(&format!("{commands}; cp root.crt ca.crt; cp root.key ca.key"));
        let (authority, key) = (made.folder().authority()?, Key::generate()?);
        let subject = Subject::new("shop", Kind::Store(StoreId(1)), "")?;
        let signed =
            authority.sign(&subject, &key.public(), &[host.into()], Authority::SIGNS_FOR)?;
        made.folder().write_key(&key)?;
        made.folder().write_certificates(Folder::CHAIN, &[signed])?;
        made.run("openssl verify -CAfile ca.crt -purpose sslserver tls.crt");
        made.store().map(|credentials| credentials.fault())
    };
    let constrained = "root $is_ca -addext 'nameConstraints=permitted;DNS:a.example'";
    for commands in [
        "make root /DC=com/DC=example/O=shop/CN=root '' $is_ca",
        "KEY=RSA make root /O=shop/OU=a+OU=b/CN=röot '' $is_ca -multivalue-rdn -utf8",
        constrained,
    ] {
        assert_eq!(sign(commands, "a.example").unwrap(), None, "{commands}");
    }
    let error = |commands, host| sign(commands, host).err().map(|it| it.to_string());
    assert_says(error(constrained, "b.example"), "the new certificate has a host");
    assert_says(
        error("CURVE=P-521 root $is_ca", "a.example"),
        "ca.key has a key on the curve P-521",
    );
}

#[test]
fn only_a_name_of_the_same_reach_may_stand_for_an_advertised_address() {
    for (name, advertised, may) in [
        ("store.example", "192.0.2.1", true),
        ("localhost", "127.0.0.1", true),
        ("localhost", "127.0.0.2", false),
        ("localhost", "192.0.2.1", false),
        ("store.example", "127.0.0.1", false),
        ("192.0.2.2", "192.0.2.1", false),
        ("store.example", "other.example", false),
    ] {
        assert_eq!(super::may_stand_for(name, advertised), may, "{name} {advertised}");
    }
}
