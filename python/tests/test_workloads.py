"""Payments, a queue and many leases. With `pytest -s` each test prints its figures.

PINION_TEST_PAYMENTS  payments, with a kill for each 1,000 of them and at least one.
PINION_TEST_JOBS      jobs in the queue.
PINION_TEST_LEASES    leases of 10 s. They are held for 3 ms for each of them, and until all were
                      prolonged.
"""

import asyncio
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pinion_kv as kv
from cluster import PATIENCE_SECONDS, PATIENT, Cluster, wait_until
from launcher import read_address
from pinion_kv._txn import session

PAYMENTS = int(os.environ.get("PINION_TEST_PAYMENTS", "100"))
JOBS = int(os.environ.get("PINION_TEST_JOBS", "100"))
LEASES = int(os.environ.get("PINION_TEST_LEASES", "100"))


def kill_and_restart(cluster, index, log):
    old = cluster.servers[index]
    old.kill()
    old.wait()
    command = [cluster.addresses[index] if word == "127.0.0.1:0" else word for word in old.args]
    with log.open("a") as file:
        new = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=file, text=True)
    cluster.servers[index] = cluster.enter_context(new)
    cluster.callback(new.kill)
    read_address(new)


def test_each_payment_is_made_once_while_stores_are_killed(tmp_path, monkeypatch):
    made, outcomes, ask = [], [], session.ask_outcome

    async def ask_and_count(*arguments):
        outcomes.append(outcome := await ask(*arguments))
        return outcome

    def pay(number):
        def move(transaction):
            # Half of the payments read nothing. No payment checks whether it was made before.
            if number % 2:
                transaction.put(payee, str(int(transaction.get(payee) or 0) + 1))
            else:
                transaction.compute(kv.Add(payee, 1))
            transaction.compute(kv.Add(f"a/{number % 50}", -1))

        payee = f"q/{number}"
        clients[number % 3].transact(move, timeout=30)
        made.append(number)

    monkeypatch.setattr(session, "ask_outcome", ask_and_count)
    with Cluster(tmp_path) as cluster, ThreadPoolExecutor(12) as pool:
        clients = [kv.Client(cluster.addresses[n:] + cluster.addresses[:n]) for n in range(3)]
        payments, kills = pool.map(pay, range(PAYMENTS)), max(PAYMENTS // 1000, 1)
        for kill in range(kills):
            wait_until(lambda kill=kill: len(made) >= (kill + 0.5) * PAYMENTS / kills)
            kill_and_restart(cluster, kill % 3, tmp_path / f"{kill % 3 + 1}.log")
        list(payments)
        pairs = kv.Client(cluster.addresses, **PATIENT).transact(lambda each: list(each.scan()))
    assert [value for key, value in pairs if key.startswith(b"q/")] == [b"1"] * PAYMENTS
    assert sum(int(value) for _, value in pairs) == 0
    print(f"{kills} kills; {len(outcomes)} outcomes asked, {outcomes.count(None)} not committed")


def test_no_consumer_starves(cluster, keys):
    jobs, ready = [b"%s/%08d" % (keys[0], number) for number in range(JOBS)], threading.Barrier(4)

    def take(transaction):
        for key, _ in transaction.lock_free(prefix=keys[0]):
            # The job's work.
            time.sleep(0.01)
            transaction.delete(key)
            return key

    def consume(number):
        with kv.Client(cluster.addresses[number % 3], **PATIENT) as client:
            client.txn_get(keys)
            ready.wait(PATIENCE_SECONDS)
            return list(iter(lambda: client.transact(take), None))

    kv.Client(cluster.addresses, **PATIENT).atomic_write(kv.Put(job, "") for job in jobs)
    with ThreadPoolExecutor(4) as pool:
        shares = list(pool.map(consume, range(4)))
    print("jobs of each consumer:", *map(len, shares))
    assert sorted(job for share in shares for job in share) == jobs
    assert min(map(len, shares)) >= 0.15 * JOBS


def clocks(server):
    """Returns the time, and the processor time of a store and of this process."""
    fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
    used = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return time.monotonic(), used, time.process_time()


def test_no_held_lease_is_lost(tmp_path):
    async def test(address, server):
        async with kv.AsyncClient(address, **PATIENT) as client:
            held = []
            while count := min(LEASES - len(held), 100):
                held += await asyncio.gather(*(client.hold_lease(10) for _ in range(count)))
            before = clocks(server)
            await asyncio.sleep(0.003 * LEASES)
            wait_until(lambda: all(it.is_lost() or it._held.since > before[0] for it in held))
            seconds, store, own = (
                end - start for start, end in zip(before, clocks(server), strict=True)
            )
            print(f"{LEASES} leases for {seconds:.0f} s, in shares of a processor:", end=" ")
            print(f"store {store / seconds:.1%}, client {own / seconds:.1%}")
            assert not any(lease.is_lost() for lease in held)
            assert {lease.id for lease in held} <= {each.id for each in await client.leases()}

    with Cluster(tmp_path, stores=1) as lone:
        asyncio.run(test(lone.addresses[0], lone.servers[0]))
