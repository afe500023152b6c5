"""What the package pinion_kv says when it cannot connect to a secure cluster."""

import contextlib
import shutil
import traceback

import pinion_kv as kv
import pytest
from cluster import PATIENT, output, wait_until
from proxy import Proxy
from secure import server_that_is_no_store

WRONG_TOKEN = "pinion_" + "w" * 43


def get(addresses, **options):
    with kv.Client(addresses, **PATIENT, **options) as client:
        return client.get("app/absent")


@pytest.fixture(scope="module")
def foreign(secure):
    """The folder of an administrator of another cluster."""
    secure.run("cert authority foreign", certs=None)
    return secure / "foreign"


def test_a_plain_client_at_a_secure_store(secure):
    with pytest.raises(kv.PermissionDeniedError, match="takes only TLS.*`certs`"):
        get(secure.addresses)


def test_a_secure_client_at_a_plain_store(secure, address):
    with pytest.raises(kv.TlsError, match="speaks no TLS"):
        get(address, certs=secure / "app")


def test_a_token_is_not_sent_without_tls(secure, address, tmp_path):
    with pytest.raises(kv.InvalidArgumentError, match="only over TLS"):
        kv.Client(address, token=WRONG_TOKEN)
    (secure.mix(tmp_path, ca="app") / "allow-plain").touch()
    with contextlib.closing(Proxy(address)) as proxy:
        assert get(proxy.address, certs=tmp_path, token=WRONG_TOKEN) is None
        assert b"app/absent" in proxy.requests
        assert WRONG_TOKEN.encode() not in proxy.requests


@pytest.mark.parametrize(
    ("token", "error", "said"),
    [
        (WRONG_TOKEN, kv.PermissionDeniedError, "the token is unknown"),
        (f"{WRONG_TOKEN}\0é", kv.InvalidArgumentError, "is no token"),
        (WRONG_TOKEN.encode(), TypeError, "must be str"),
    ],
    ids=["unknown", "malformed", "bytes"],
)
def test_a_wrong_token_is_refused_and_not_shown(secure, token, error, said):
    with pytest.raises(error, match=said) as raised:
        get(secure.addresses[0], certs=secure / "app-token", token=token)
    shown = traceback.format_exception(raised.value)
    assert WRONG_TOKEN not in f"{shown} {raised.value!r}"


def test_certificates_of_another_cluster(secure, foreign, tmp_path):
    with pytest.raises(kv.TlsError, match="another cluster: no authority in ca.crt"):
        get(secure.addresses, certs=foreign)
    secure.mix(tmp_path, ca="app", crt=foreign, key=foreign)
    # A failed check is no reason to fall back.
    (tmp_path / "allow-plain").touch()
    with pytest.raises(kv.TlsError, match="is of the cluster .* and the own one of"):
        get(secure.addresses, certs=tmp_path)


def test_an_authority_that_the_stores_do_not_trust(secure):
    secure.run("cert authority next --replaces admin")
    with pytest.raises(kv.TlsError, match="the store refuses this certificate.*another cluster"):
        get(secure.addresses[0], certs=secure / "next")


def test_expired_certificates(secure):
    def has_expired():
        try:
            kv.Client(secure.addresses, certs=secure / "brief")
        except kv.TlsError as error:
            return "tls.crt has expired at" in str(error)

    secure.run("cert store 9 --out brief-store --valid-for 1s")
    secure.run("cert client app --out brief --valid-for 1s")
    wait_until(has_expired)
    # A store does not start with such a certificate.
    with (
        server_that_is_no_store(secure / "brief-store") as address,
        pytest.raises(kv.TlsError, match="the store's certificate has expired"),
    ):
        get(address, certs=secure / "app")


@pytest.mark.parametrize(
    ("name", "content", "said"),
    [
        ("ca.crt", None, "ca.crt is missing"),
        ("tls.key", None, "tls.key is missing"),
        ("ca.crt", "", "ca.crt has no certificate"),
        ("tls.crt", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----", "damaged"),
        ("tls.key", "text", "tls.key has no usable private key"),
        ("token", "\n", "token is no token"),
    ],
)
def test_a_wrong_file_is_named(secure, tmp_path, name, content, said):
    file = shutil.copytree(secure / "app", tmp_path / "certs") / name
    file.unlink() if content is None else file.write_text(content)
    with pytest.raises(kv.TlsError, match=said):
        kv.Client(secure.addresses, certs=file.parent)


def test_keys_that_cannot_be_used(secure, tmp_path):
    key = secure.mix(tmp_path, ca="app", crt="app", key="reader") / "tls.key"
    with pytest.raises(kv.TlsError, match="tls.key does not fit tls.crt"):
        kv.Client(secure.addresses, certs=tmp_path)
    output("openssl", "genpkey", "-algorithm", "ed25519", "-out", key)
    with pytest.raises(kv.TlsError, match="tls.key does not fit tls.crt"):
        kv.Client(secure.addresses, certs=tmp_path)
    encrypt = ["-aes128", "-passout", "pass:word"]
    output("openssl", "pkey", "-in", secure / "app/tls.key", *encrypt, "-out", key)
    with pytest.raises(kv.TlsError, match="encrypted"):
        kv.Client(secure.addresses, certs=tmp_path)


def test_the_earlier_certificates_stay_while_the_folder_is_wrong(secure, tmp_path, caplog):
    secure.mix(tmp_path, ca="app", crt="app", key="app")
    with kv.Client(secure.addresses, certs=tmp_path, **PATIENT) as client:
        secure.mix(tmp_path, key="reader")
        assert client.get("app/absent") is None
    assert "does not fit" in caplog.text
