"""Lists what the program offers, one fact a line. A release keeps each list as NAME.txt."""

import asyncio
import json
import re
import urllib.error
import urllib.request

import python_api
import sessions
from program import SCHEMAS, Store, printed, wait_for

import capnp

# The help does not list these commands.
HIDDEN_COMMANDS = ["region"]
# The release or the machine decides the values of these labels.
UNSTEADY_LABELS = {"backend", "version"}


def commands(_home):
    """Commands, arguments and flags, with their variables, values and defaults."""
    for path in [[], *([name] for name in HIDDEN_COMMANDS)]:
        yield from command(path)


def command(path):
    name = " ".join(["pinion", *path])
    yield name
    # `inspect` takes a directory before its commands.
    words = ["inspect", "DIR", *path[1:]] if path[:1] == ["inspect"] else path
    sections = re.split(r"^(\S.*):\n", printed(*words, "-h"), flags=re.MULTILINE)
    for heading, section in zip(sections[1::2], sections[2::2]):
        for place, entry in enumerate(re.split(r"^ {2,6}(?=\S)", section, flags=re.MULTILINE)[1:]):
            head = re.split(r"  |\n", entry)[0]
            if heading == "Commands":
                yield from command([*path, head]) if head != "help" else []
            elif heading == "Arguments":
                yield from argument(f"{name} argument {place + 1}", entry)
                if head.startswith("["):
                    yield f"{name} argument {place + 1} is optional"
                if head.endswith("..."):
                    yield f"{name} argument {place + 1} repeats"
            else:
                for flag in re.findall(r"(?<!\S)-[\w-]+", head):
                    if flag not in ("-h", "--help", "-V", "--version") or not path:
                        yield from argument(f"{name} {flag}{' VALUE' * ('<' in head)}", entry)


def argument(name, description):
    yield name
    notes = re.findall(r"\[(env|default|possible values): (.*?)=?\]", " ".join(description.split()))
    for kind, values in notes:
        for value in values.split(", "):
            yield f"{name} {kind.replace('possible values', 'takes')} {value}"


def settings(_home, *flags):
    """The settings of a store with their defaults. The lines are a valid configuration file."""
    # These settings are printed only when they have a value. No store is started with them.
    flags = flags or ("--advertise=127.0.0.1", "--status=127.0.0.1:1", "--join=127.0.0.1:2")
    section = ""
    for line in printed("config", "print", *flags).splitlines():
        if line.startswith("["):
            section = line.strip("[]") + "."
        elif line and not line.startswith("#"):
            yield section + line


def metrics(home):
    """The status port's pages, the metrics with their types and labels, and the log's fields."""
    with Store(home / "store", "--log-format", "json") as store:
        asyncio.run(capnp.run(provoke_refusal(store)))
        log = store.log.read_text()
        yield from (f"log {field}" for field in sessions.fields(json.loads(log.splitlines()[0])))
        origin = re.search(r"(http://\S+)/metrics", log)[1]
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for page in ("/healthz", "/readyz", "/"):
            yield f"page {page} {direct.open(origin + page).status}"
        # Only a store that has caught up answers with success.
        wait_for("the store to catch up", lambda: is_ready(direct, origin + "/readyz?caught-up"))
        yield "page /readyz?caught-up 200"
        text = direct.open(origin + "/metrics").read().decode()
    yield from re.findall(r"^# TYPE (.*)", text, flags=re.MULTILINE)
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, flags=re.MULTILINE):
        for label, value in re.findall(r'(\w+)="(.*?)"', labels):
            yield f"{name} {label}" if label in UNSTEADY_LABELS else f"{name} {label}={value}"


def is_ready(opener: urllib.request.OpenerDirector, page: str) -> bool:
    try:
        return opener.open(page).status == 200
    except urllib.error.HTTPError:
        return False


async def provoke_refusal(store):
    """The metric of refused calls appears with the first refusal."""
    schema = capnp.load(str(SCHEMAS / "pinion.capnp"), imports=[str(SCHEMAS / "include")])
    host, port = store.address.rsplit(":", 1)
    stream = await capnp.AsyncIoStream.create_connection(host=host, port=int(port))
    connection = capnp.TwoPartyClient(stream)
    raw = connection.bootstrap().cast_as(schema.Pinion).raw().raw
    await raw.get(key=b"k", context={"regionId": 999})


LISTS = {
    "commands": commands,
    "settings": settings,
    "metrics": metrics,
    "output-store": sessions.single_store,
    "output-cluster": sessions.cluster,
    "output-inspect": sessions.stopped_store,
    "output-data": sessions.data,
    "output-regions": sessions.regions,
    "output-security": sessions.security,
    "output-leases": sessions.leases,
    "output-sharing": sessions.sharing,
    "output-maintenance": sessions.maintenance,
    "python": python_api.facts,
}
