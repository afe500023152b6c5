"""The pause of a key whose lock has too long a queue."""

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._backpressure.key_pauses import KeyPauses
from pinion_kv._rpc.messages import Failure
from pinion_kv._rpc.questions import Call
from pinion_kv._rpc.wire import Struct
from pinion_kv._transport.channel import Channel

HOUR_SECONDS = 3600


def test_a_paused_key_takes_no_more_transactions_than_its_queue_has(
    address: str, keys: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    busy, free, other = sorted(keys[:3])
    complete = Channel._complete

    def refuse(channel: Channel, call: Call, answer: Struct | Failure) -> None:
        if call.place:
            answer = {"error": {"locked": {"key": busy}, "code": "queueTooLong"}}
        complete(channel, call, answer)

    with kv.Client(address, **PATIENT) as client:
        pauses = client._inner._stores.key_pauses
        owner = client.begin()
        owner.lock([other, busy])
        with monkeypatch.context() as patch, pytest.raises(kv.ConflictError):
            patch.setattr(Channel, "_complete", refuse)
            client.transact(lambda it: it.lock([free]))
        assert pauses._paused[busy].bound == 1
        pauses._paused[busy].end += HOUR_SECONDS

        held = client.begin()
        for step in lambda: held.lock([busy]), held.commit:
            with pytest.raises(kv.ConflictError) as refusal:
                step()
            assert refusal.value.code == "queueTooLong"
        assert not held._inner._session._target
        client.transact(lambda it: it.lock([free]))
        with pytest.raises(kv.LockHeldError):
            client.transact(lambda it: it.lock([busy], wait=0))
        assert not pauses.refusal(busy, HOUR_SECONDS)
        owner.rollback()
        client.transact(lambda it: it.lock([busy]))
        wait_until(lambda: not pauses._in_flight)


def test_paused_keys_are_bounded_and_their_pauses_end() -> None:
    pauses = KeyPauses()

    def refuse(key: bytes) -> None:
        refusal = kv.ConflictError("too long")
        refusal.key = key
        pauses.note_refusal(refusal, HOUR_SECONDS)

    for number in range(1025):
        refuse(b"%d" % number)
    assert len(pauses._paused) <= 1024
    wait_until(lambda: not pauses.refusal(b"0", HOUR_SECONDS))
    refuse(b"new")
    assert b"new" in pauses._paused
