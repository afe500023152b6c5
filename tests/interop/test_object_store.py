"""Backups to an S3 server that has bad moments."""

import collections
import contextlib
import os
import pathlib
import random
import subprocess
import threading

import pytest
from bucket import Bucket, error
from cluster import PATIENCE_SECONDS, output, wait_until
from launcher import Server

URL = "s3://bucket/shop"
KEY_FILE = pathlib.Path(__file__).parents[1] / "fixtures/backup-1-encrypted.key"


class Shop:
    """A store of one test, and a bucket. Commands get nothing of the caller's environment."""

    def __init__(self, bucket, address):
        self.bucket, self.program = bucket, os.environ["PINION_SERVER"]
        self.environment = {**bucket.environment, "PINION_CONNECT": address}

    def run(self, line, **options):
        return output(self.program, *line.split(), env=self.environment, **options)

    def changes(self):
        return [key for key in self.bucket.objects.copy() if key.endswith(".changes")]

    def wait_for_files(self):
        """Waits until the change files reach the present."""
        now = int(self.run("txn timestamp"))
        names = self.bucket.objects.copy
        ends = (".changes", ".none")
        wait_until(
            lambda: any(int(it.split("-")[1][:20]) >= now for it in names() if it.endswith(ends))
        )

    @contextlib.contextmanager
    def following(self):
        command = [self.program, "backup", "follow", URL, "--every", "50ms"]
        with subprocess.Popen(command, env=self.environment) as follower:
            try:
                yield
                self.wait_for_files()
                follower.terminate()
                assert follower.wait(PATIENCE_SECONDS) == 0
            finally:
                follower.kill()

    def comes_back(self):
        """Deletes all keys, and restores them."""
        before = self.run("txn scan --limit 1000")
        self.run("txn delete-range --prefix k")
        self.run(f"restore {URL} --until latest")
        return self.run("txn scan --limit 1000") == before


@pytest.fixture
def shop(tmp_path):
    program = os.environ["PINION_SERVER"]
    output(program, "init", "--data-dir", tmp_path / "data")
    with Server(program, tmp_path / "data", tmp_path / "log") as server, Bucket() as bucket:
        yield Shop(bucket, server.address)


@pytest.mark.parametrize("conditional", ["etag", "disabled"])
def test_broken_connections_and_refusals_end_no_command(shop, conditional):
    shop.environment["AWS_CONDITIONAL_PUT"] = conditional
    puts = ["reset", error(400, "RequestTimeout"), "lost", None, error(409, "Conflict"), "lost"]
    script = {"PUT": puts, "LIST": ["cut", "reset"], "GET": ["reset"], "DELETE": ["lost"]}
    shop.bucket.trouble = lambda method, _: script[method].pop(0) if script[method] else None
    shop.run("txn put k1 old")
    shop.run(f"backup create {URL}")
    script["PUT"] += ["lost", None, "reset"]
    with shop.following():
        shop.run("txn put k2 new")
    assert not any(script.values())
    script["GET"] += ["cut", error(429, "TooManyRequests"), "cut"]
    assert shop.comes_back()


def test_more_refusals_than_the_library_bears_are_waited_out(shop):
    refusals = [error(503, "SlowDown")] * 12
    shop.bucket.trouble = lambda *_: refusals.pop() if refusals else None
    shop.run(f"backup create {URL}")
    assert not refusals


def test_a_lasting_refusal_is_not_repeated_and_the_checksum_can_be_left_out(shop):
    shop.bucket.has_lock, methods = False, []
    shop.bucket.trouble = lambda method, _: methods.append(method)
    with pytest.raises(subprocess.CalledProcessError) as refused:
        shop.run(f"backup create {URL}", stderr=subprocess.STDOUT)
    assert "InvalidRequest" in refused.value.output and methods.count("PUT") == 1
    shop.environment["AWS_CHECKSUM_ALGORITHM"] = "none"
    shop.run(f"backup create {URL}")


@pytest.mark.parametrize(
    ("status", "code", "is_named"),
    [(400, "InvalidArgument", True), (501, "NotImplemented", True), (403, "AccessDenied", False)],
)
def test_a_refused_checksum_names_the_variable(shop, status, code, is_named):
    shop.bucket.trouble = lambda method, _: error(status, code) if method == "PUT" else None
    with pytest.raises(subprocess.CalledProcessError) as refused:
        shop.run(f"backup create {URL}", stderr=subprocess.STDOUT)
    assert ("AWS_CHECKSUM_ALGORITHM=none" in refused.value.output) == is_named


def test_an_encrypted_backup_shows_the_bucket_nothing_and_bears_lost_answers(shop):
    shop.environment["PINION_BACKUP_KEY_FILE"] = str(KEY_FILE)
    puts = ["lost", None] * 4
    shop.bucket.trouble = lambda method, _: puts.pop(0) if puts and method == "PUT" else None
    for number, option in enumerate(["", "", "--incremental"]):
        shop.run(f"txn put k{number}planted planted")
        shop.run(f"backup create {URL} {option}")
    with shop.following():
        shop.run("txn put k9planted planted")
    for name, data in shop.bucket.objects.items():
        assert data.startswith(b"age-encryption.org/v1") and b"planted" not in name.encode() + data
    assert "removed" in shop.run(f"backup prune {URL} --keep 1")
    assert shop.comes_back()


def test_a_restore_reads_change_files_once_and_several_at_a_time(shop):
    shop.run(f"backup create {URL}")
    with shop.following():
        for _ in range(3):
            shop.run("txn add k 1")
            shop.wait_for_files()
    reads, together = collections.Counter(), threading.Barrier(3)

    def count(method, key):
        if key.endswith(".changes"):
            reads[key] += 1
            with contextlib.suppress(threading.BrokenBarrierError):
                together.wait(PATIENCE_SECONDS)

    shop.bucket.trouble = count
    assert shop.comes_back() and not together.broken
    assert reads == dict.fromkeys(shop.changes(), 1)


@pytest.mark.parametrize("folder", ["", "missing"])
def test_changes_beyond_the_room_in_memory_are_kept_and_restored(shop, tmp_path, folder):
    shop.environment["TMPDIR"] = str(tmp_path / folder)
    shop.run(f"backup create {URL}")
    values = random.Random(1)
    rows = "".join(f"k{key % 70}\t{values.randbytes(1 << 17).hex()}\n" for key in range(80))
    shop.run("import txn - --format tsv", input=rows)
    with shop.following():
        pass
    assert len(shop.changes()) > 1 and shop.comes_back()
