#!/usr/bin/env bash
# Cargo gives a package's tests the optimisation level of its library. The tests of these packages
# compute little, so this wrapper of rustc leaves them unoptimised in the profile `ci`.
# It needs bash: dash drops variables with a hyphen, such as CARGO_BIN_EXE_pinion-campaign.
case "${CARGO_PKG_NAME#pinion-}" in
pinion | backup | capnp | client | gateway | runtime | security | shard)
    case " $* " in
    *" opt-level=s "*" --test "*) exec "$@" -C opt-level=0 ;;
    esac
    ;;
esac
exec "$@"
