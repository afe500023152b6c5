# A guest's first process. Its arguments are the name of a script, and that script's arguments.
/bin/busybox --install -s /bin
export PATH=/bin
. /test/checks.sh

mkdir -p /proc /sys /dev /data /etc /tmp
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
ip link set lo up
for module in /modules/*; do
    # Of the modules for a checksum, only some fit the processor.
    insmod "$module" || true
done
note "Linux $(uname -rm)"

# find_disk SERIAL: sets $block to the kernel's name for that disk.
find_disk() {
    block=$(grep -ls "^$1 *\$" /sys/block/*/serial /sys/block/*/device/serial | cut -d/ -f4)
    [ -b "/dev/$block" ]
}

# mount_disk SERIAL: mounts that disk on /data. The driver of ext4 also serves ext3.
mount_disk() {
    await "the disk $1 appears" find_disk "$1"
    mount -t ext4 "/dev/$block" /data
}

script=$1
shift
. "/test/$script.sh"
