# Hands the machine to the systemd on its disk, which then runs service.sh.
mount_disk root
cp -r /test /data/test
cat >/data/etc/systemd/system/check.service <<END
[Unit]
Requires=multi-user.target
After=multi-user.target

[Service]
ExecStart=/bin/sh /test/service.sh
StandardOutput=tty
END
# A login prompt would take the console, and the first boot's questions would wait for answers.
ln -s /dev/null /data/etc/systemd/system/getty.target
ln -s /dev/null /data/etc/systemd/system/systemd-firstboot.service
mount --move /dev /data/dev
# BusyBox leaves only a root that has this file.
: >/init
exec switch_root /data /sbin/init --unit=check.service
