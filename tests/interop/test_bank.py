"""Clients that know one address and no region, while the store of several leaders is killed."""

import asyncio
import collections
import random
import string

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster
from plain import connect, kind, puts, scan, with_capnp
from transfer import transfer

LETTERS = string.ascii_lowercase
ACCOUNTS = [f"{letter}/bank".encode() for letter in "abijqryz"]
OPENING = 1_000_000
TRANSFERS = 10


@pytest.fixture
def own_cluster(tmp_path):
    with Cluster(tmp_path) as cluster:
        yield cluster


async def run(*command):
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdout=pipe, stderr=pipe)
    printed, error = await process.communicate()
    if process.returncode != 0:
        raise RuntimeError(error.decode())
    return printed.decode()


async def put_get_and_scan(raw, cpp, address, value):
    printed = await run(cpp / "greeting", address, value, *LETTERS)
    assert printed.splitlines() == [f"got {value}"] * 26 + [f"{key} {value}" for key in LETTERS]
    pairs = [(key.encode(), (key + value).encode()) for key in LETTERS]
    for key, stored in pairs:
        assert kind(await raw.put(key=key, value=stored)) == "done"
        assert (await raw.get(key=key)).value == stored
    assert await scan(raw, limit=10) == pairs


class Bank:
    """Runs transfers, and knows the least and the most that each account can have."""

    def __init__(self, txn, movers):
        self.txn = txn
        self.least, self.most = dict.fromkeys(ACCOUNTS, OPENING), dict.fromkeys(ACCOUNTS, OPENING)
        self.done = collections.Counter()
        self.is_open = True
        self.tellers = [asyncio.create_task(self.serve(*each)) for each in enumerate(movers)]

    async def serve(self, number, move):
        choices = random.Random(number)
        while self.is_open:
            source, target = choices.sample(ACCOUNTS, 2)
            try:
                await move(source, target)
                self.most[source] -= 10
                self.least[target] += 10
                self.done[number] += 1
            except kv.UndeterminedError:
                pass
            except RuntimeError as error:
                if "timedOut" in str(error):
                    continue
                assert "undetermined" in str(error)
            self.least[source] -= 10
            self.most[target] += 10

    async def audit(self):
        pairs = await scan(self.txn, limit=3, header={"timeoutMs": 60_000})
        balances = {account: int(balance) for account, balance in pairs}
        assert sum(balances.values()) == OPENING * len(ACCOUNTS)
        return balances

    async def audit_until_each_teller_has_made(self, transfers):
        self.done.clear()
        for number in range(len(self.tellers)):
            while self.done[number] < transfers:
                await self.audit()
                failed, _ = await asyncio.wait(self.tellers, timeout=0.05)
                await asyncio.gather(*failed)

    async def close(self):
        self.is_open = False
        await asyncio.gather(*self.tellers)
        for account, balance in (await self.audit()).items():
            assert self.least[account] <= balance <= self.most[account]


async def move_with_package(transaction, accounts):
    balances = await transaction.batch_get(accounts)
    for account, balance, change in zip(accounts, balances, (-10, 10)):
        transaction.put(account, str(int(balance) + change))


@with_capnp
async def test_the_total_stays_while_a_leaders_store_is_killed(own_cluster, cpp):
    system, *regions = own_cluster.regions()
    assert len(regions) == 8
    victim = system["leader_store"] - 1
    address = own_cluster.addresses[victim - 1]
    store = await connect(address)
    raw, txn = store.raw().raw, store.txn().txn
    await put_get_and_scan(raw, cpp, address, "before")
    assert kind(await txn.atomicWrite(mutations=puts(ACCOUNTS, b"%d" % OPENING))) == "committedTs"

    # The package begins at the store that dies, and has to fail over.
    async with kv.AsyncClient([own_cluster.addresses[victim], address], **PATIENT) as client:
        movers = [
            lambda *accounts: run(cpp / "transfer", address, *accounts),
            lambda *accounts: transfer(txn, 10, accounts),
            lambda *accounts: client.transact(lambda each: move_with_package(each, accounts)),
        ]
        bank = Bank(txn, movers * 2)
        await bank.audit_until_each_teller_has_made(TRANSFERS)
        own_cluster.servers[victim].kill()
        assert len(await scan(raw, limit=10, timeoutMs=60_000)) == 26
        await put_get_and_scan(raw, cpp, address, "after")
        await bank.audit_until_each_teller_has_made(TRANSFERS)
        await bank.close()
