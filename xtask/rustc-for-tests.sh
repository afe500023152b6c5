#!/usr/bin/env bash
# Cargo gives a package's tests the optimisation level of its library. Most tests compute little,
# so this wrapper of rustc leaves them unoptimised in the profile `ci`, except the crates below.
# It needs bash: dash drops variables with a hyphen, such as CARGO_BIN_EXE_pinion-campaign.
case "$CARGO_CRATE_NAME" in
pinion_engine | pinion_linearizability | raft | txn) ;;
*)
    case " $* " in
    *" opt-level="[s2]" "*" --test "*) exec "$@" -C opt-level=0 ;;
    esac
    ;;
esac
exec "$@"
