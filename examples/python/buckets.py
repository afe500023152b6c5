"""Spreads ascending keys over several ranges: python buckets.py HOST:PORT..."""

import heapq
import sys
import zlib
from collections.abc import Iterator

from pinion_kv import Client
from pinion_kv import tuple as keys

BUCKETS = 8


def record(time_ms: int, sensor: str, reading: str) -> None:
    bucket = zlib.crc32(sensor.encode()) % BUCKETS
    client.put(keys.pack(("readings", bucket, time_ms, sensor)), reading)


def bucket_since(bucket: int, time_ms: int) -> Iterator[tuple[int, bytes]]:
    start = keys.pack(("readings", bucket, time_ms))
    _, end = keys.range(("readings", bucket))
    return ((keys.unpack(key)[2], reading) for key, reading in client.scan(start, end))


with Client(sys.argv[1:]) as client:
    for time_ms in range(998, 1003):
        record(time_ms, f"sensor-{time_ms % 3}", "dry")
    readings = heapq.merge(*(bucket_since(bucket, 999) for bucket in range(BUCKETS)))
    print([time_ms for time_ms, _ in readings])  # [999, 1000, 1001, 1002]
