"""Holds the package to the manual's tables, which client/tests/outcomes.rs holds to the store."""

import asyncio
import re

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS
from pinion_kv._calls.retry import Effect, from_error, from_exception
from pinion_kv._cluster.identity import Cluster
from pinion_kv._runtime.thread import run_async
from pinion_kv._transport.connection import Connection
from pinion_kv._transport.credentials import Credentials
from pinion_kv._transport.network import resolve
from suite import IMPORTS, PINION, ROOT, SCHEMAS

import capnp

COMMON = capnp.load(str(SCHEMAS / "common.capnp"), imports=IMPORTS)
ERRORS = (ROOT / "docs/clients/your-own.md").read_text().partition("\n## Errors\n")[2]


def may_be_done(kind, effect):
    cell = re.search(rf"^\| [^|]*`{kind}`[^|]* \| (no|unknown[^|]*) \|", ERRORS, re.MULTILINE)[1]
    return cell == "unknown" if effect is Effect.COMMIT else cell != "no"


@pytest.mark.parametrize("effect", [Effect.RAW_WRITE, Effect.COMMIT])
def test_a_write_is_undetermined_where_the_table_says_so(effect):
    for kind in COMMON.Error.schema.union_fields:
        error = {kind: {"limit": 1, "got": 2}}
        raised = from_error({"store": error} if effect is Effect.COMMIT else error, effect)
        assert isinstance(raised, kv.UndeterminedError) == may_be_done(kind, effect), kind
    for kind in "disconnected", "overloaded", "unimplemented", "failed":
        raised = from_exception(kind.upper(), "remote exception: why", "store", effect)
        assert isinstance(raised, kv.UndeterminedError) == may_be_done(kind, effect), kind
    assert isinstance(from_error({"message": "a newer kind"}, effect), kv.UndeterminedError)


def test_a_read_never_says_that_it_may_be_done():
    for kind, message in [
        ("timedOut", "the call's time was over"),
        ("undetermined", "stopped while the write was under way: it may or may not be done"),
    ]:
        assert " may " not in str(from_error({kind: None, "message": message}, Effect.READ))
    reason = "remote exception: the store stopped during this call; it may have been executed"
    assert " may " not in str(from_exception("DISCONNECTED", reason, "lost", Effect.READ))


# pycapnp frees the schemas with their parser, even while a server uses them.
OLD_PARSER = capnp.SchemaParser()

OLD_SCHEMA = """
@0x94cf8f785440f91b;
interface Pinion @{pinion:#x} {{
  raw @0 ();
  admin @1 () -> (admin :Admin);
  link @2 ();
  txnKv @3 ();
  limits @4 () -> (messageBytesMax :UInt64);
}}
interface Admin @{admin:#x} {{
  regions @0 ();
  split @1 ();
  info @2 () -> (storeId :UInt64, clusterId :UInt64, version :Text);
}}
"""


def old_store(folder):
    """A bootstrap object that has only the first methods of today's interfaces."""
    pinion = PINION.Pinion.schema
    admin = pinion.methods["admin"].result_type.fields["admin"].schema
    path = folder / "old.capnp"
    path.write_text(OLD_SCHEMA.format(pinion=pinion.node.id, admin=admin.node.id))
    old = OLD_PARSER.load(str(path))

    class Admin(old.Admin.Server):
        async def info(self, _context):
            _context.results.storeId, _context.results.version = 7, "0.6.7"

    class Store(old.Pinion.Server):
        async def admin(self, _context):
            _context.results.admin = Admin()

        async def limits(self, _context):
            _context.results.messageBytesMax = 1 << 20

    return Store()


def test_a_store_that_does_not_know_a_call_is_named_with_its_version(tmp_path):
    store = old_store(tmp_path)

    async def serve(stream):
        await capnp.TwoPartyServer(stream, bootstrap=store).on_disconnect()

    async def list_stores(port):
        [endpoint] = await resolve("127.0.0.1", port)
        connection = Connection(endpoint, PATIENCE_SECONDS, Credentials("", ""), Cluster())
        await connection.open()
        answer = await connection.send("admin", "stores", {}, Effect.READ)
        connection.close()
        return answer

    async def test():
        async with await capnp.AsyncIoStream.create_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            error = await run_async(list_stores(port))
            assert isinstance(error, kv.StoreError)
            assert f"store 7 at 127.0.0.1:{port} has version 0.6.7" in str(error)

    asyncio.run(capnp.run(test()))
