"""Three candidates lead one after another: python election.py HOST:PORT..."""

import sys
from concurrent.futures import ThreadPoolExecutor

from pinion_kv import Client, DemandLease, Put


def run(candidate: str) -> None:
    with client.election("scheduler/leader").campaign(candidate, ttl=10) as term:
        # This fails with LeaseEndedError if the candidate no longer leads.
        client.atomic_write([DemandLease(term.lease), Put("scheduler/plan", candidate)])
        print(candidate, "leads with the fencing number", term.fence)


with Client(sys.argv[1:]) as client, ThreadPoolExecutor() as pool:
    list(pool.map(run, ["a", "b", "c"]))
