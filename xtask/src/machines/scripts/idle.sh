# Checks that a store which waits takes no processor time. The whole machine is measured, because
# the kernel's own threads work for io_uring.

# Of one processor. A thread that spins takes 100, however slow the host is.
BUSY_PERCENT_MAX=20
PROCESSORS=$(nproc)

# Sets $busy to the hundredths of a second that all processors have worked since the boot.
read_busy() {
    local idle iowait
    read -r _ _ _ _ idle iowait _ </proc/stat
    read_clock
    busy=$((PROCESSORS * now - idle - iowait))
}

is_idle() {
    read_busy
    local began=$now before=$busy
    sleep 0.5
    read_busy
    local percent=$((100 * (busy - before) / (now - began)))
    echo "busy: $percent %"
    [ $percent -le $BUSY_PERCENT_MAX ]
}

# throttle BYTES: lets the disk write so much in a second, or any amount with 0.
throttle() {
    printf '\n@throttle %s %s\n' "$disk" "$1"
    read -r _
}

is_writing() {
    local writes
    read -r _ writes <"/sys/block/$block/inflight"
    [ "$writes" -gt 0 ]
}

is_idle_while_writing() { is_writing && is_idle && is_writing; }

# The memtable must be empty. The first put nearly fills it, so that little has to pass the slow
# disk before the flush begins.
check_slow_flush() {
    local flushes
    flushes=$(metric flushes_total)
    step "a slow disk takes a put"
    dd if=/input/large-0 bs=1016k count=1 2>/dev/null | pinion raw put slow-0 -
    throttle 32768
    dd if=/input/large-1 bs=9k count=1 2>/dev/null | pinion raw put slow-1 -
    await "the store is idle while a flush waits for the disk" is_idle_while_writing
    [ "$(metric flushes_total)" -eq "$flushes" ]
    throttle 0
    await "the flush ends" exceeds flushes_total "$flushes"
}

check_frozen_put() {
    step "the filesystem freezes"
    fsfreeze --freeze /data
    pinion raw put frozen value &
    local client=$!
    await "the store and its client are idle while the filesystem is frozen" is_idle
    step "a put waits for a frozen filesystem, and then succeeds"
    kill -0 $client
    fsfreeze --unfreeze /data
    wait $client
}
