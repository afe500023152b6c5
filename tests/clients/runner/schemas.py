"""The schemas as pycapnp reads them."""

from pathlib import Path

from language import ROOT

import capnp

_FOLDER = ROOT / "capnp/schema"
_LIBRARY = Path(capnp.__file__).parent
# pycapnp frees the schemas with their parser.
_PARSERS = capnp.SchemaParser(), capnp.SchemaParser()

FILES = {
    name: _PARSERS[0].load(str(_FOLDER / f"{name}.capnp"), imports=[str(_FOLDER / "include")])
    for name in ("admin", "common", "pinion", "raw", "txn", "watch")
}
RPC = _PARSERS[1].load(str(_LIBRARY / "rpc.capnp"), imports=[str(_LIBRARY.parent)])
