# Installs the package as docs/install.md says, and checks what systemd does with its unit.
. /test/checks.sh
export SYSTEMD_PAGER=cat

# The unit sets no limit on its start.
systemctl() { timeout $WAIT_SECONDS_MAX systemctl "$@"; }

diagnose() {
    systemctl status --lines 40 pinion
}

property() { systemctl show --value --property "$1" pinion; }
has() { [ "$(property "$1")" = "$2" ]; }
serves() { [ "$(pinion raw get greeting)" = hello ]; }
has_logged() { journalctl --quiet --identifier pinion --grep "$1"; }

note "$(systemctl --version | head -n 1)"
step "the package installs, and starts nothing"
dpkg --install /test/pinion_*.deb
has ActiveState inactive

step "the start of a store without a cluster fails"
if systemctl start pinion; then exit 1; fi
systemctl stop pinion

step "the store tells systemd when it serves"
runuser -u pinion -- pinion init --data-dir /var/lib/pinion
systemctl enable --now pinion
has Type notify
has ActiveState active
pinion raw put greeting hello
store=$(property MainPID)

step "the store runs as its user, on io_uring"
[ "$(stat --format %U "/proc/$store")" = pinion ]
ls -l "/proc/$store/fd" | grep -q io_uring

step "the store serves on after SIGHUP"
kill -HUP "$store"
serves
has MainPID "$store"

step "a reload applies the file, and fails for one with an error"
sed -i 's/^#busy_percent = .*/busy_percent = 7/' /etc/pinion/pinion.toml
if systemctl reload pinion; then exit 1; fi
sed -i 's/^busy_percent = .*/busy_percent = 80/' /etc/pinion/pinion.toml
systemctl reload pinion
await "the journal names the change" has_logged "busy_percent changed from 70 to 80"
has MainPID "$store"

restarts=$(property NRestarts)
kill -KILL "$store"
await "systemd restarts a store that was killed" has NRestarts $((restarts + 1))
await "the store serves again" has ActiveState active
serves

step "an upgrade restarts the store"
store=$(property MainPID)
dpkg --install /test/pinion_*.deb
[ "$(property MainPID)" != "$store" ]
serves

step "an upgrade leaves the store running if the next start would be refused, and says why"
store=$(property MainPID)
sed -i 's/^#listen = .*/listen = "0.0.0.0:20160"\nadvertise = "127.0.0.1"/' /etc/pinion/pinion.toml
# The check must not take this variable from the administrator's shell.
PINION_INSECURE=true dpkg --install /test/pinion_*.deb >/tmp/upgrade 2>&1
cat /tmp/upgrade
grep -q "beyond loopback" /tmp/upgrade
grep -q "NOT restarted" /tmp/upgrade
has MainPID "$store"
serves

# upgrades_with LINE...: an upgrade restarts the store if its unit has these further lines.
upgrades_with() {
    mkdir -p /etc/systemd/system/pinion.service.d
    printf '%s\n' "[Service]" "$@" >/etc/systemd/system/pinion.service.d/override.conf
    store=$(property MainPID)
    dpkg --install /test/pinion_*.deb
    [ "$(property MainPID)" != "$store" ]
    serves
}
step "the check of an upgrade has the unit's environment, and runs none of its other commands"
upgrades_with Environment=PINION_INSECURE=true "ExecStartPre=+/bin/sh -c 'echo %n >>/run/starts'"
[ "$(cat /run/starts)" = pinion.service ]
step "the check has the unit's files of variables"
echo PINION_INSECURE=true >/etc/default/pinion
upgrades_with EnvironmentFile=/etc/default/pinion
step "the check has the unit's arguments, and leaves no unit behind"
upgrades_with ExecStart= 'ExecStart=/usr/bin/pinion server --insecure \' \
    "--config /etc/pinion/pinion.toml"
[ -z "$(systemctl list-units --all --no-legend 'pinion-*')" ]

step "the store stops cleanly"
systemctl stop pinion
has Result success
await "the journal names the signal" has_logged SIGTERM

step "wrong settings fail the start, and systemd does not try again"
echo "no_such_setting = 1" >>/etc/pinion/pinion.toml
if systemctl start pinion; then exit 1; fi
has ActiveState failed

step "a purge keeps the data"
dpkg --purge pinion
[ -n "$(ls /var/lib/pinion)" ]
verdict passed
