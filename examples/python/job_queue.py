"""Four consumers share a queue of jobs: python job_queue.py HOST:PORT..."""

import sys
from concurrent.futures import ThreadPoolExecutor

from pinion_kv import Client, Put, Transaction


def work(transaction: Transaction) -> int:
    jobs = transaction.lock_free(prefix="jobs/")
    for key, text in jobs:
        transaction.put(b"done/" + key, text.upper())
        transaction.delete(key)
    return len(jobs)


def consume() -> int:
    done = 0
    while count := client.transact(work):
        done += count
    return done


with Client(sys.argv[1:]) as client, ThreadPoolExecutor() as pool:
    client.atomic_write(Put(f"jobs/{number:08}", f"job {number}") for number in range(20))
    consumers = [pool.submit(consume) for _ in range(4)]
    print(sum(consumer.result() for consumer in consumers), "jobs are done")
