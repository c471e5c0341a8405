# The first process of a host, in its new namespaces: it sets up the host's mounts
# and executes systemd. Arguments: the host's directory, the systemd binary.
dir=$1 systemd=$2

# Copies of other tests' mounts would keep their devices busy.
while read -r _ target _; do
	case $dir/ in "$target"/*) continue ;; esac
	case $target in /run/* | "${TMPDIR:-/tmp}"/*) umount -l "$target" 2>/dev/null || true ;; esac
done <<EOF
$(cat /proc/self/mounts)
EOF

mount -t tmpfs -o mode=755 run /run
mount -t overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/work" etc /etc
mkdir -p "$dir/enabled" /etc/systemd/system
mount -o bind "$dir/enabled" /etc/systemd/system # where "systemctl enable" writes
mount -o bind "$dir/var/lib" /var/lib
mount -o bind "$dir/var/log" /var/log
[ ! -e /dev/console ] || mount -o bind "$dir/var/log/console.log" /dev/console

# systemd tunes these, and they are not namespaced.
for settings in /proc/sys/fs /proc/sys/kernel; do
	mount -o bind $settings $settings
	mount -o remount,bind,ro $settings
done

# Fresh mounts show this host's network and are rooted at its cgroup.
hierarchies=$(grep -E '^[^ ]+ /sys/fs/cgroup[^ ]* cgroup2? ' /proc/self/mounts)
umount -l /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
echo "$hierarchies" | while read -r _ target type options _; do
	mkdir -p "$target"
	mount -t "$type" -o "$options" cgroup "$target"
done

mount --make-rshared /
ip link set lo up

# None of the outer host's units or generators run here.
exec env -i container=holdfast SYSTEMD_UNIT_PATH=/run/systemd/system.control:/run/systemd/transient:/etc/systemd/system:/etc/units \
	SYSTEMD_GENERATOR_PATH=/nonexistent SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/nonexistent \
	"$systemd" --system --unit=multi-user.target --log-target=console --show-status=no
