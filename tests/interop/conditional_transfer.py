"""A transfer on `TxnKv` without a context: two reads and one conditional write."""

import asyncio

ACCOUNTS = [b"account/alice", b"account/bob"]
# Errors after which nothing was changed, and the same store can be asked again.
PASSING = ("conditionFailed", "locked", "serverBusy", "staleCommand", "epochNotMatch")


async def pause_after(error):
    """Waits a moment if another try may succeed, and raises the error otherwise."""
    kind = error.store.which() if error.which() == "store" else error.which()
    if kind not in PASSING:
        raise RuntimeError(f"the store refused: {error}")
    await asyncio.sleep(0.01)


async def transfer(txn, amount):
    """Moves `amount` from the first account to the second. The new balances, or None if the first
    account has too little."""
    # The store waits so long for transactions that are changing the accounts.
    patient = {"lockWaitMs": 100}
    while True:
        found = await txn.get(header=patient, keys=ACCOUNTS)
        if found.which() == "error":
            await pause_after(found.error)
            continue
        accounts = found.results
        balances = [int(there.value) if there.which() == "value" else 100 for there in accounts]
        if balances[0] < amount:
            return None
        balances = [balances[0] - amount, balances[1] + amount]
        answer = await txn.atomicWrite(
            header=patient,
            mutations=[
                {
                    "key": key,
                    "put": str(balance).encode(),
                    "condition": {"unchangedSince": account.commitTs},
                }
                for key, balance, account in zip(ACCOUNTS, balances, found.results)
            ],
        )
        if answer.which() == "committedTs":
            return balances
        await pause_after(answer.error)
