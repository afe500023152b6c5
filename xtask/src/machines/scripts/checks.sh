# What all scripts use to wait and to report; ../qemu.rs reads their lines. Any command that fails
# ends the script as failed.
set -eu

# How long a condition may take to hold, by the guest's clock.
WAIT_SECONDS_MAX=60
export PINION_TIMEOUT=$WAIT_SECONDS_MAX

# The host ends the machine when it has read the verdict.
verdict() {
    printf '\n@%s\n' "$1"
    sleep $WAIT_SECONDS_MAX
}

# Prints what helps to understand a failure. Scripts replace it.
diagnose() { dmesg | tail; }

claim="the machine starts"
trap 'set +eu; diagnose; note "this does not hold: $claim"; verdict failed' EXIT

note() { printf '\n@note %s\n' "$*"; }

# step CLAIM: names what the following commands show.
step() {
    claim=$1
    echo "$claim"
}

# Sets $now to the hundredths of a second since the boot.
read_clock() {
    read -r now _ </proc/uptime
    now=$((${now%.*} * 100 + 1${now#*.} - 100))
}

# await CLAIM COMMAND...: repeats the command until it succeeds.
await() {
    step "$1"
    shift
    read_clock
    local deadline=$((now + WAIT_SECONDS_MAX * 100))
    until "$@"; do
        read_clock
        [ $now -lt $deadline ] || exit 1
        sleep 0.1
    done
}
