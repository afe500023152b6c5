# Starts, watches and kills the store in /data/store. It runs as $user, with $memlock KiB of locked
# memory, and with the I/O backend $io.

cat >/etc/passwd <<END
root:x:0:0::/:/bin/sh
user:x:1000:1000::/:/bin/sh
END
cat >/etc/pinion.toml <<END
data_dir = "/data/store"
cores = 2
cpus = "none"
memory = "256M"
log.segment_size = "16M"
tree.memtable_size = "1M"
limits.value_max = "4M"
END

# Replaces this shell with `pinion`, under a usual user's limit on files.
exec_as_user() {
    ulimit -l "$memlock"
    ulimit -Sn 1024
    exec su "$user" -c "exec pinion $* --io $io" 2>>/tmp/log
}

has_ended() { ! kill -0 "$1" 2>/dev/null; }

found() {
    rm -rf /data/store /tmp/log
    chmod 777 /data
    exec_as_user init --config /etc/pinion.toml --data-dir /data/store >/dev/null &
    store=$!
    await "pinion init founds a cluster" has_ended $store
    wait $store
}

is_ready() {
    kill -0 $store || exit 1
    grep -q ^ready /tmp/ready
}

# Sets $backend to the I/O backend that the store has taken.
start() {
    : >/tmp/ready
    exec_as_user server --config /etc/pinion.toml >/tmp/ready &
    store=$!
    await "the store starts" is_ready
    case $(ls -l /proc/$store/fd) in
        *io_uring*) backend=uring ;;
        *) backend=portable ;;
    esac
    step "the store uses the I/O backend $io"
    [ "$io" = auto ] || [ "$io" = $backend ]
}

crash() {
    kill -KILL $store
    await "SIGKILL ends the store" has_ended $store
}

stop() {
    kill -TERM $store
    await "SIGTERM ends the store with status 0" has_ended $store
    wait $store
}

# metric NAME: prints its sum over all cores.
metric() {
    wget -qO- http://127.0.0.1:20180/metrics | grep "^pinion_$1[{ ]" |
        awk '{ sum += $NF } END { print sum }'
}

exceeds() { [ "$(metric "$1")" -gt "$2" ]; }

diagnose() {
    dmesg | tail
    tail -n 30 /tmp/log
    echo "threads, with their states and their user and system time:"
    cut -d' ' -f2,3,14,15 /proc/"$store"/task/*/stat
}
