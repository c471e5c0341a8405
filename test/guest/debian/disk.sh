# Creates a machine's root disk. Run it as root, or under fakeroot.
# Arguments: the disk, the tar file of bootstrap.sh, then pairs of a path in the machine and a path on the host.
disk=$1 base=$2 root=$1.root
shift 2
trap 'rm -rf "$root"' EXIT
umask 022

mkdir "$root"
tar -xpf "$base" -C "$root" --numeric-owner --exclude='./dev/*'

while [ $# -gt 0 ]; do
	mkdir -p "$root$(dirname "$1")"
	cp -RLT "$2" "$root$1"
	shift 2
done

# write PATH: creates a file in the machine from standard input.
write() {
	mkdir -p "$root$(dirname "$1")"
	cat >"$root$1"
}

echo guest | write /etc/hostname
echo '127.0.0.1 localhost guest' | write /etc/hosts
echo 0123456789abcdef0123456789abcdef | write /etc/machine-id
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"

# QEMU's DHCP server omits the router and the resolver on a restricted network.
write /etc/systemd/network/uplink.network <<END
[Match]
Name=en*

[Network]
DHCP=ipv4
Gateway=10.0.2.2
DNS=10.0.2.3
END

# With this setting of Ubuntu's, the kernel stacks the AppArmor label of a container on "unconfined".
echo 'kernel.apparmor_restrict_unprivileged_unconfined = 1' | write /etc/sysctl.d/ubuntu.conf

write /etc/systemd/system.conf.d/emulation.conf <<END
[Manager]
DefaultTimeoutStartSec=20min
DefaultDeviceTimeoutSec=20min
END

# The agent starts early, so that a test can inspect a boot that hangs.
write /etc/systemd/system/guest-agent.service <<END
[Unit]
Description=Runs the commands of a test
StartLimitIntervalSec=0

[Service]
ExecStart=/usr/local/libexec/guest-agent --service
Restart=on-failure
RestartSec=1
Delegate=yes
TasksMax=infinity
END
ln -s ../guest-agent.service "$root/etc/systemd/system/multi-user.target.wants/"

# Timers would only take CPU time from the test.
rm -rf "$root/etc/systemd/system/timers.target.wants"

rm -f "$disk"
mkfs.ext4 -q -d "$root" -E lazy_itable_init=0 "$disk" 16G
