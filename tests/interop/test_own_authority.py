"""Certificates that the program `openssl` makes, under an RSA root and an intermediate."""

import os
import socket
import ssl
import subprocess

import pinion_kv as kv
import pytest
from cluster import PATIENT, output
from secure import Home, server_that_is_no_store

COMMANDS = r"""
openssl req -x509 -newkey rsa:2048 -noenc -days 3650 -subj "/O=Example/CN=Example root" \
  -addext keyUsage=critical,keyCertSign -keyout root.key -out root.crt
openssl req -x509 -newkey rsa:2048 -noenc -days 1825 -subj "/O=Example/CN=Example issuer" \
  -CA root.crt -CAkey root.key -addext basicConstraints=critical,CA:TRUE,pathlen:0 \
  -addext keyUsage=critical,keyCertSign -keyout issuer.key -out issuer.crt

# sign FOLDER SUBJECT USAGES OPTION...
sign() {
  folder=$1 subject=$2 usages=$3
  shift 3
  mkdir -p -m 700 "$folder"
  openssl req -x509 -noenc -days 365 -subj "$subject" -CA issuer.crt -CAkey issuer.key \
    -addext basicConstraints=critical,CA:FALSE -addext keyUsage=critical,digitalSignature \
    -addext "extendedKeyUsage=$usages" -keyout "$folder/tls.key" -out "$folder/tls.crt" "$@"
  cat issuer.crt >> "$folder/tls.crt"
  cp root.crt "$folder/ca.crt"
}
sign store-1 /O=shop/OU=pinion-store/CN=store-1 serverAuth,clientAuth -newkey rsa:2048 \
  -addext subjectAltName=DNS:localhost
sign admin /O=shop/OU=pinion-admin/CN=alice clientAuth -newkey ed25519
sign app /O=shop/OU=pinion-client/CN=app clientAuth -newkey rsa:2048
sign store-2 /O=shop/OU=pinion-store/CN=store-2 serverAuth,clientAuth -newkey ec \
  -pkeyopt ec_paramgen_curve:P-256 -addext subjectAltName=IP:127.0.0.1

sign web /O=shop/OU=web/CN=www serverAuth,clientAuth -newkey ed25519 \
  -addext subjectAltName=DNS:localhost,IP:127.0.0.1
sign other /O=bank/OU=pinion-admin/CN=bob clientAuth -newkey ed25519
sign serving /O=shop/OU=pinion-admin/CN=carol serverAuth -newkey ed25519
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Two stores. The first has a certificate for a name, and the second for an IP address."""
    with Home(tmp_path_factory.mktemp("shop"), os.environ["PINION_SERVER"]) as home:
        output("sh", "-ec", COMMANDS, cwd=home.path)
        home.run("init --data-dir 1", certs=None)
        home.start("1", "--certs", "store-1")
        home.start("2", "--certs", "store-2")
        home.run("user add app --write app/")
        home.wait_until_known("app")
        yield home


def by_name(address):
    return address.replace("127.0.0.1", "localhost")


def get(addresses, certs, **options):
    with kv.Client(addresses, certs=certs, **PATIENT, **options) as client:
        return client.get("app/key")


def test_all_clients_work(shop, cpp):
    shop.run("raw put app/key plum", certs="app")
    assert get(by_name(shop.addresses[0]), shop / "app") == b"plum"
    assert get(shop.addresses[1], shop / "admin") == b"plum"
    env = {"PINION_CERTS": shop / "app"}
    output(cpp / "transfer", shop.addresses[0], "app/from", "app/to", env=env)
    assert shop.run("txn scan --prefix app/", certs="app") == "app/from\t90\napp/to\t110\n"


def test_an_intermediate_can_be_the_only_authority(shop, tmp_path):
    shop.mix(tmp_path, crt="admin", key="admin")
    (tmp_path / "ca.crt").write_text((shop / "issuer.crt").read_text())
    assert get(shop.addresses[1], tmp_path) == get(shop.addresses[1], shop / "admin")
    assert "alice" in shop.run("user whoami", certs=str(tmp_path))


def test_another_host_is_refused(shop):
    wrong = {"127.0.0.1": shop.addresses[0], "localhost": by_name(shop.addresses[1])}
    for host, address in wrong.items():
        with pytest.raises(kv.TlsError, match=f"not for the host '{host}'.*--host"):
            get(address, shop / "admin")
    # One store with a wrong certificate does not stop a client.
    get(shop.addresses, shop / "admin")


@pytest.mark.parametrize(
    ("certs", "error", "said"),
    [
        ("web", kv.PermissionDeniedError, "the certificate"),
        ("other", kv.TlsError, "of the cluster 'shop', and the own one of 'bank'"),
        ("serving", kv.TlsError, "not made for this use"),
    ],
)
def test_other_certificates_of_the_authority_are_refused(shop, certs, error, said):
    with pytest.raises(error, match=said):
        get(shop.addresses[1], shop / certs)


def test_a_server_that_is_no_store_gets_no_token(shop, cpp, tmp_path):
    shop.mix(tmp_path, ca="app")
    (tmp_path / "token").write_text("pinion_secret")
    with (
        server_that_is_no_store(shop / "web") as address,
        pytest.raises(kv.TlsError, match="not a store's"),
    ):
        get(address, tmp_path)
    with server_that_is_no_store(shop / "web") as address:
        command = [cpp / "load", address, "get", "1", "1", "1", "1"]
        ended = subprocess.run(
            command, env={"PINION_CERTS": tmp_path}, capture_output=True, check=False
        )
        assert b"not a store's" in ended.stderr


def test_neither_end_takes_tls_1_2(shop):
    with (
        server_that_is_no_store(shop / "store-2", ssl.TLSVersion.TLSv1_2) as address,
        pytest.raises(kv.TlsError, match="TLS 1.3 has failed"),
    ):
        get(address, shop / "app")
    context = shop.context("admin")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with (
        socket.create_connection(shop.addresses[1].rsplit(":", 1)) as stream,
        pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"),
    ):
        context.wrap_socket(stream, server_hostname="127.0.0.1")


def test_a_removed_users_certificate_stays_refused(shop):
    functions = COMMANDS[COMMANDS.index("sign() {") : COMMANDS.index("sign store-1")]

    def sign(folder):
        line = f"sign {folder} /O=shop/OU=pinion-client/CN=ada clientAuth -newkey ed25519"
        output("sh", "-ec", functions + line, cwd=shop.path)

    shop.run("user add ada --write app/")
    sign("old-ada")
    shop.run("user remove ada")
    shop.run("user add ada --write app/")
    sign("new-ada")
    shop.wait_until_known("new-ada")
    with pytest.raises(kv.PermissionDeniedError, match="user ada was removed"):
        get(shop.addresses[1], shop / "old-ada")
    # A backdated certificate of the new user looks the same.
    shop.run("cert allow old-ada")
    shop.wait_until_known("old-ada")
