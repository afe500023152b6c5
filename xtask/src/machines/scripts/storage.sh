# Loads, compacts, kills and verifies a store on each disk. ../storage.rs makes the disks and the
# files in /input. The argument is `all`, `quick` or `backends`.
. /test/store.sh
. /test/idle.sh

BATCHES="0 1 2 3"

load() {
    local batch flushes
    for batch in $BATCHES; do
        step "the store takes rows and a large value"
        flushes=$(metric flushes_total)
        pinion raw batch-put /input/rows-$batch
        pinion raw put large-$batch - </input/large-$batch
        await "the store flushes" exceeds flushes_total "$flushes"
    done
    await "the store compacts" exceeds compactions_total 0
}

# Kills the store while a client writes. /tmp/acknowledged gets the rows that must survive.
crash_under_writes() {
    : >/tmp/acknowledged
    setsid sh -c 'n=10000; while pinion raw put late-$n $n; do
        printf "late-$n\t$n\n" >>/tmp/acknowledged; n=$((n + 1)); done' &
    local writer=$!
    await "the store acknowledges puts" grep -q late-10002 /tmp/acknowledged
    crash
    # The writer may have ended with the store.
    kill -KILL -$writer || true
}

# prints FILE ARGUMENT...: whether `pinion raw` prints exactly that file.
prints() {
    local file=$1
    shift
    pinion raw "$@" >/tmp/printed
    [ "$(md5sum </tmp/printed)" = "$(md5sum <"$file")" ]
}

verify() {
    local batch
    step "the store has every acknowledged write"
    prints /input/rows scan --prefix row- --limit 1000000
    prints /tmp/acknowledged scan --prefix late- --limit "$(wc -l </tmp/acknowledged)"
    for batch in $BATCHES; do
        prints /input/large-$batch get --exact large-$batch
    done
}

# round DISK IO USER MEMLOCK
round() {
    disk=$1 io=$2 user=$3 memlock=$4
    note "$disk$queues, --io $io, as $user, ulimit -l $memlock"
    mount_disk "$disk"
    found
    start
    [ "$io" != auto ] || note "auto takes $backend"
    load
    await "the store is idle without calls" is_idle
    check_slow_flush
    check_frozen_put
    crash_under_writes
    start
    verify
    stop
    step "every checksum is right"
    (exec_as_user inspect /data/store verify)
    await "the store has released its files" umount /data
}

# add_poll_queue MODULE DRIVER: the driver reads the parameter when it takes a device.
add_poll_queue() {
    local device
    echo 1 >"/sys/module/$1/parameters/poll_queues"
    for device in "$2"/*[0-9]; do
        dmesg -c >/dev/null
        echo "${device##*/}" >"$2/unbind"
        echo "${device##*/}" >"$2/bind"
        await "$1 has a poll queue" sh -c 'dmesg | grep "/1 default/read/poll queues"'
    done
    queues=" with a poll queue"
}

quick() {
    round nvme uring user 8192
    round ext3 auto user 8192
}

all() {
    round virtio uring root unlimited
    quick
    round virtio auto user 64
    add_poll_queue nvme /sys/bus/pci/drivers/nvme
    round nvme uring root unlimited
    if [ -e /sys/module/virtio_blk/parameters/poll_queues ]; then
        add_poll_queue virtio_blk /sys/bus/virtio/drivers/virtio_blk
        round virtio uring root unlimited
    fi
}

backends() {
    round nvme uring user 8192
    round virtio portable user 8192
}

# For the clients. The default of older kernels is too low for io_uring.
ulimit -l 8192
queues=
"$1"
verdict passed
