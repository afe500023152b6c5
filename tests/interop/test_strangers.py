"""A secure cluster refuses the calls of stores from everybody who is not one of its stores."""

import json
import pathlib
import socket
import ssl
import struct
import subprocess

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT
from plain import bootstrap, with_capnp
from suite import IMPORTS, SCHEMAS

import capnp

LIBRARY = pathlib.Path(capnp.__file__).parent
RPC = capnp.load(str(LIBRARY / "rpc.capnp"), imports=IMPORTS)
LINK = capnp.load(str(SCHEMAS / "link.capnp"), imports=IMPORTS)
# What each caller is told. `app` has a certificate, and a right to a prefix.
CALLERS = {"plain": "takes only TLS", "anonymous": "has not logged in", "app": "user app may not"}
CLAIMED_STORE = 77
# A store numbers the capability `Link` alike on all connections.
LINK_EXPORT = 3
KEY = "app/a/precious"


def context_of(secure, caller):
    return None if caller == "plain" else secure.context(caller if caller == "app" else None)


async def connect(secure, caller):
    context = secure.context("admin") if caller == "admin" else context_of(secure, caller)
    host, port = secure.addresses[0].rsplit(":", 1)
    return bootstrap(await capnp.AsyncIoStream.create_connection(host, port, ssl=context))


@pytest.fixture(scope="module")
@with_capnp
async def facts(secure):
    """All that a stranger could have found out: the store's ids, and the region of `KEY`."""
    admin = (await connect(secure, "admin")).admin().admin
    regions = (await admin.regions()).to_dict()["page"]["regions"]
    [found] = [each for each in regions if each["region"].get("start") == b"r"]
    return (await admin.info()).to_dict(), found


@pytest.fixture(autouse=True)
def unharmed(secure):
    """The data and the list of stores are the same after each test."""

    def stores():
        listed = map(json.loads, secure.run("cluster stores --output json").splitlines())
        return [(store["id"], store["addresses"]) for store in listed]

    before = stores()
    with kv.Client(secure.addresses[0], certs=secure / "app", **PATIENT) as client:
        client.put(KEY, "data")
        yield
        assert client.get(KEY) == b"data"
        client.delete(KEY)
    assert stores() == before


def forged_messages(found):
    """A heartbeat for region 0, the news that a peer is gone, and an entry of a later term."""
    region, term, index = found["region"], found["term"], found["appliedIndex"]
    [own] = [peer for peer in region["peers"] if peer["storeId"] == 1]
    ends = {"from": {"id": 999, "storeId": CLAIMED_STORE}, "to": own}
    about = {**ends, "regionId": region["id"], "epoch": region["epoch"]}
    raft = {"from": 999, "to": own["id"], "term": term + 5}
    entries = [{"term": term + 5, "index": index + 1, "data": b"garbage"}]
    append = {**raft, "kind": "append", "logTerm": term, "index": index, "entries": entries}
    return [
        {**about, "regionId": 0, "raft": {**raft, "kind": "heartbeat"}},
        {**about, "epoch": {**region["epoch"], "confVer": 1000}, "gone": None},
        {**about, "raft": {**append, "commit": index + 1}},
    ]


@pytest.mark.parametrize("caller", CALLERS)
@with_capnp
async def test_calls_of_stores_are_denied(secure, facts, caller):
    info, _ = facts
    # If a store ever dialed this address, it would reach only this cluster.
    addresses = secure.addresses[2:]

    def link(pinion, claimed=CLAIMED_STORE):
        ids = {"clusterId": info["clusterId"], "fromStoreId": claimed, "toStoreId": 1}
        return pinion.link(**ids, addresses=addresses)

    calls = [
        link,
        lambda pinion: link(pinion, claimed=2),
        lambda pinion: pinion.admin().admin.join(token=1, addresses=addresses),
        lambda pinion: pinion.admin().admin.announce(storeId=2, addresses=addresses),
    ]
    if caller != "app":
        calls += [
            lambda pinion: pinion.admin().admin.info(),
            lambda pinion: pinion.admin().admin.regions(),
            lambda pinion: pinion.raw().raw.delete(key=KEY.encode()),
        ]
    for call in calls:
        pinion = await connect(secure, caller)
        with pytest.raises(capnp.KjException, match=f"permission denied: .*{CALLERS[caller]}"):
            await call(pinion)


@pytest.mark.parametrize("caller", CALLERS)
def test_a_link_that_was_not_handed_out_is_denied(secure, facts, caller):
    message = RPC.Message.new_message()
    call = message.init("call")
    call.interfaceId = LINK.Link.schema.node.id
    call.target.importedCap = LINK_EXPORT
    parameters = call.params.content.as_struct(LINK.Link.schema.methods["messages"].param_type)
    parameters.messages = forged_messages(facts[1])

    host, port = secure.addresses[0].rsplit(":", 1)
    stream = socket.create_connection((host, port), PATIENCE_SECONDS)
    if context := context_of(secure, caller):
        stream = context.wrap_socket(stream, server_hostname=host)
    with stream, stream.makefile("rb") as answers:
        stream.sendall(message.to_bytes())
        head = answers.read(8)
        more_segments, words = struct.unpack("<II", head)
        assert more_segments == 0
        with RPC.Message.from_bytes(head + answers.read(8 * words)) as answer:
            exception = answer.abort if caller == "plain" else getattr(answer, "return").exception
            assert exception.reason.startswith("permission denied: ")
            assert CALLERS[caller] in exception.reason


def test_the_alert_of_a_refused_handshake_outlives_what_the_client_sends(secure):
    secure.run("cert authority successor --replaces admin")
    host, port = secure.addresses[0].rsplit(":", 1)
    for _ in range(10):
        stream = socket.create_connection((host, port), PATIENCE_SECONDS)
        with secure.context("successor").wrap_socket(stream, server_hostname=host) as tls:
            for _ in range(100):
                tls.send(bytes(8))
            with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
                tls.recv(1)


def test_openssl_sees_tls_1_3_with_the_fast_curves(secure):
    command = ["openssl", "s_client", "-brief", "-connect", secure.addresses[0]]
    command += ["-CAfile", secure / "admin/ca.crt", "-groups", "P-384:X25519"]
    said = subprocess.run(command, input="", capture_output=True, text=True, check=False).stderr
    for line in "version: TLSv1.3", "Verification: OK", "X25519", "Hash used: SHA256":
        assert line in said
