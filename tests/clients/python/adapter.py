"""The adapter of `pinion_kv.AsyncClient`. ../README.md describes its requests."""

from __future__ import annotations

import asyncio
import base64
import functools
import json
import logging
import sys
from collections import Counter

import pinion_kv as kv
from pinion_kv._rpc import wire
from pinion_kv.generated.codec import LAYOUTS

LINE_BYTES_MAX = 40 << 20


class AbandonedError(Exception):
    """The step `fail` raises this."""


CLASSES = [
    (kv.UndeterminedError, "undetermined"),
    ((asyncio.CancelledError, kv.DroppedStepError), "cancelled"),
    (AbandonedError, "abandoned"),
    (kv.PermissionDeniedError, "denied"),
    (kv.TlsError, "tls"),
    (kv.InvalidArgumentError, "invalid"),
    (kv.ConditionFailedError, "condition"),
    (kv.LeaseError, "lease"),
    (kv.ConflictError, "conflict"),
    (kv.WatchLostError, "watch-lost"),
    ((kv.UnavailableError, kv.TimedOutError), "unavailable"),
    ((kv.PinionError, wire.MalformedError), "failed"),
    (BaseException, "untyped"),
]


def data(word):
    return None if word == "-" else bytes.fromhex(word[1:])


async def lock_within(
    transaction: kv.AsyncTransaction, key: bytes, wait: float
) -> list[bytes | None]:
    try:
        return await transaction.lock([key], wait=wait)
    except kv.LockHeldError:
        return [b"held"]


def words(values):
    return ["-" if value is None else f"x{value.hex()}" for value in values]


def seconds(word):
    return int(word) / 1000


def to_operation(verb, key, value):
    if verb == "put":
        return kv.Put(data(key), data(value))
    return {"get": kv.Get, "delete": kv.Delete}[verb](data(key))


def result_word(operation, result):
    if isinstance(result, kv.PinionError):
        return "refused"
    return words([result])[0] if isinstance(operation, kv.Get) else "done"


async def take(scans, count):
    taken, last = 0, (None, None)
    async for pair in scans[-1]:
        taken, last = taken + 1, pair
        if taken == count:
            break
    else:
        scans.pop()
    return [b"%d" % taken, *last]


async def read_step(reader, scans, verb, key, argument):
    """Takes one of the steps that snapshots and transactions have in common."""
    if verb == "get":
        return [await reader.get(data(key))]
    if verb == "take":
        return await take(scans, int(argument))
    options = {"reverse": argument == "reverse", "keys_only": argument == "keys"}
    scans.append(reader.scan(prefix=data(key), **options))
    return []


class BlockingSnapshot:
    """Makes the calls of a `kv.Snapshot` on another thread."""

    def __init__(self, snapshot):
        self.get = functools.partial(asyncio.to_thread, snapshot.get)
        self.release = functools.partial(asyncio.to_thread, snapshot.release)
        self._scan = snapshot.scan

    async def scan(self, **options):
        pairs = self._scan(**options)
        while pair := await asyncio.to_thread(next, pairs, None):
            yield pair


class Notices(logging.Handler):
    def __init__(self):
        super().__init__()
        self.counts = Counter()

    def emit(self, record):
        self.counts[getattr(record, "kind", None)] += 1


class Adapter:
    """Each request is a method, which takes its arguments and returns its results as words."""

    def __init__(self):
        self.tasks = {}
        self._client = self._watch = self._lease = self._lock = None
        self._session_locks = {}
        self._blocking = self._snapshot = None
        self._scans = []
        self._watches = []
        self._others = []
        self._addresses = []
        self._options = {}
        self._notices = Notices()
        logger = logging.getLogger("pinion_kv")
        logger.addHandler(self._notices)
        logger.setLevel(logging.INFO)

    async def connect(self, addresses, timeout, failover, certs, token, *options):
        for client in filter(None, [self._client, *self._others]):
            await client.close()
        self._others = []
        self._notices.counts.clear()
        self._addresses = addresses.split(",")
        named = dict(option.partition("=")[::2] for option in options)
        self._options = {
            "timeout": seconds(timeout),
            "failover_after": seconds(failover),
            "certs": "" if certs == "-" else certs,
            "token": "" if token == "-" else token,
            "discover": "discover" in named,
            "cluster_id": named.get("cluster"),
            "follow_replaced_cluster": "follow" in named,
        }
        self._client = kv.AsyncClient(addresses, **self._options)
        self._blocking = kv.Client(addresses, **self._options) if "blocking" in named else None

    async def others(self, count):
        for number in range(int(count)):
            start = number % len(self._addresses)
            rotated = self._addresses[start:] + self._addresses[:start]
            self._others.append(kv.AsyncClient(rotated, **self._options))

    async def others_get(self, key):
        await asyncio.gather(*(client.get(data(key)) for client in self._others))

    async def look_up(self, host):
        await asyncio.get_running_loop().getaddrinfo(host, None)

    async def notices(self):
        counts = self._notices.counts
        return [str(counts[kind]) for kind in ("failover", "lease_lost", "undetermined")]

    async def get(self, key):
        return words([await self._client.get(data(key))])

    async def put(self, key, value, ttl):
        await self._client.put(data(key), data(value), ttl=seconds(ttl) or None)

    async def put_ttl(self, key, value, microseconds):
        await self._client.put(data(key), data(value), ttl=int(microseconds) / 1e6)

    async def put_option(self, key, value, name):
        try:
            await self._client.put(data(key), data(value), **{name: 60})
        except TypeError as error:
            raise kv.InvalidArgumentError(str(error)) from error

    async def delete(self, key):
        await self._client.delete(data(key))

    async def delete_range(self, start, end):
        await self._client.delete_range(data(start), data(end))

    async def delete_prefix(self, prefix):
        await self._client.delete_prefix(data(prefix))

    async def delete_unset(self):
        await self._client.delete_range(None, None)

    async def delete_all(self):
        await self._client.delete_all()

    async def cas(self, *arguments):
        return [str(await self._client.compare_and_swap(*map(data, arguments))).lower()]

    async def batch_get(self, *keys):
        return words(await self._client.batch_get([data(key) for key in keys]))

    async def batch_put(self, *pairs):
        await self._client.batch_put(dict(zip(map(data, pairs[::2]), map(data, pairs[1::2]))))

    async def batch(self, mode, *steps):
        operations = list(map(to_operation, steps[::3], steps[1::3], steps[2::3]))
        options = {"return_errors": True} if mode == "results" else {}
        try:
            end, results = "returned", await self._client.batch(operations, **options)
        except kv.BatchError as error:
            end, results = "raised", error.results
        return [end, *map(result_word, operations, results)]

    async def scan(self, start, end, **options):
        pairs = self._client.scan(data(start), data(end), **options)
        return [word async for pair in pairs for word in words(pair)]

    async def scan_limit(self, start, end, limit):
        return await self.scan(start, end, limit=int(limit))

    async def transact(self, *steps):
        async def run(transaction):
            read, scans = [], []
            for verb, key, argument in zip(steps[::3], steps[1::3], steps[2::3]):
                if verb in ("get", "scan", "take"):
                    read += await read_step(transaction, scans, verb, key, argument)
                elif verb == "lock-within":
                    read += await lock_within(transaction, data(key), seconds(argument))
                else:
                    await self._step(transaction, verb, data(key), argument)
            return read

        return words(await self._client.transact(run))

    async def _step(self, transaction, verb, key, argument):
        if verb == "put":
            transaction.put(key, data(argument))
        elif verb == "delete":
            transaction.delete(key)
        elif verb == "increase":
            number = int(await transaction.get(key) or 0)
            transaction.put(key, str(number + int(argument)))
        elif verb == "fill":
            for number in range(int(argument)):
                transaction.put(b"%s%05d" % (key, number), "v")
        elif verb == "get-many":
            await transaction.batch_get(b"%s%05d" % (key, n) for n in range(int(argument)))
        elif verb == "insert":
            transaction.put(key, data(argument), kv.Absent())
        elif verb == "check":
            transaction.check(key, kv.Exists())
        elif verb == "attach-many":
            for number in range(int(argument)):
                transaction.put(b"%s%05d" % (key, number), "v", lease=self._lease)
        elif verb == "attach":
            transaction.put(key, data(argument), lease=self._lease)
        elif verb == "demand":
            await transaction.demand_lock(self._session_locks[key])
        elif verb == "drop":
            read = asyncio.create_task(transaction.get(key))
            read.cancel()
            await asyncio.wait([read])
        elif verb == "sleep":
            await asyncio.sleep(seconds(argument))
        else:
            raise AbandonedError

    async def snapshot(self, kind):
        client = self._blocking or self._client
        begin = client.hold_snapshot if kind == "held" else client.snapshot
        if self._blocking:
            self._snapshot = BlockingSnapshot(await asyncio.to_thread(begin))
        else:
            self._snapshot = await begin()
        self._scans = []

    async def read(self, *steps):
        read = []
        for step in zip(steps[::3], steps[1::3], steps[2::3]):
            read += await read_step(self._snapshot, self._scans, *step)
        return words(read)

    async def release(self):
        await self._snapshot.release()

    async def read_past(self, kind, word, timestamp):
        key = data(word)
        at = int(timestamp)
        try:
            if kind == "get":
                await self._client.txn_get([key], at=at)
            elif kind == "scan":
                _ = [pair async for pair in self._client.txn_scan(prefix=key, at=at)]
            else:
                await self.next(await self._client.txn_watch(key, after=at))
        except kv.PinionError as error:
            return ["retryable" if error.retryable else "final"]
        return ["served"]

    async def watch(self, keys, start, end):
        begin = self._client.watch if keys == "raw" else self._client.txn_watch
        self._watch = await begin(start=data(start), end=data(end))

    async def watches(self, count, key):
        begun = (self._client.watch(data(key)) for _ in range(int(count)))
        self._watches = await asyncio.gather(*begun)

    async def next(self, watch=None):
        async for batch in watch or self._watch:
            if batch.events:
                return [word for event in batch.events for word in words([event.key, event.value])]

    async def lease(self, ttl):
        self._lease = await self._client.hold_lease(seconds(ttl))

    async def lease_keys(self):
        keys = (await self._client.describe_lease(self._lease)).keys
        return [str(len(keys)), *words(keys[-1:])]

    async def lease_lost(self):
        await self._lease.wait_lost()

    async def revoke(self):
        await self._lease.revoke()

    async def lock(self, name, ttl):
        self._lock = await self._client.lock(data(name), ttl=seconds(ttl))
        return [str(self._lock.fence)]

    async def unlock(self):
        await self._lock.release()

    async def session_lock(self, label, name, wait):
        try:
            lock = await self._client.lock(data(name), lease=self._lease, wait=seconds(wait))
        except kv.LockHeldError:
            return ["held"]
        self._session_locks[data(label)] = lock
        return [str(lock.fence)]

    async def session_proclaim(self, label, value):
        await self._session_locks[data(label)].proclaim(data(value))

    async def session_lost(self, label):
        await self._session_locks[data(label)].lease.wait_lost()

    async def session_unlock(self, label):
        if lock := self._session_locks.pop(data(label), None):
            await lock.release()

    async def cancel(self, request):
        if task := self.tasks.get(request):
            task.cancel()

    async def flood(self, count, verb, *arguments):
        call = self._flood_call(verb, arguments)
        ends = Counter()

        async def one(number):
            try:
                await call(number)
                ends["done"] += 1
            except kv.PinionError as error:
                ends["undetermined" if isinstance(error, kv.UndeterminedError) else "failed"] += 1

        await asyncio.gather(*map(one, range(int(count))))
        return [str(ends[end]) for end in ("done", "undetermined", "failed")]

    def _flood_call(self, verb, arguments):
        if verb == "next":
            return lambda number: self.next(self._watches[number])
        if verb == "nest":
            prefix, levels = arguments
            return lambda number: self._nest(data(prefix) + b"%d" % number, int(levels))
        shared = [data(word) for word in arguments]
        return lambda _: getattr(self._client, verb)(*shared)

    async def _nest(self, key, levels):
        async def run(transaction):
            await transaction.get(key)
            transaction.put(key, "v")
            if levels:
                await self._nest(key + b"/", levels - 1)

        await self._client.transact(run)

    async def structs(self):
        return list(LAYOUTS)

    async def recode(self, name, message):
        value = wire.decode(data(message), LAYOUTS[name])
        shown = json.dumps(value, default=lambda it: base64.b64encode(it).decode())
        try:
            return [*words([wire.encode(value, LAYOUTS[name])]), shown]
        except KeyError:
            # The value has an enumerant that the schema lacks.
            return ["-", shown]


async def answer(adapter, request, name, arguments):
    try:
        results = ["ok", *(await getattr(adapter, name.replace("-", "_"))(*arguments) or [])]
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001, the class `untyped`.
        label = next(label for kind, label in CLASSES if isinstance(error, kind))
        results = ["error", label, *repr(error).split()]
    del adapter.tasks[request]
    print(request, *results, flush=True)


async def main():
    adapter, lines = Adapter(), asyncio.StreamReader(LINE_BYTES_MAX)
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in lines:
        request, name, *arguments = line.decode().split()
        adapter.tasks[request] = asyncio.create_task(answer(adapter, request, name, arguments))


asyncio.run(main())
