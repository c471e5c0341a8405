# The first process of an isolated host, in its new namespaces. It replaces what a contender
# writes to, runs the command, and reaps orphans. Arguments: the host's directory, the command.
dir=$1 command=$2
cd "$dir"

mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs -o mode=755 run /run
mount -t tmpfs shm /dev/shm
for name in etc opt; do
	mkdir $name $name.work
	mount -t overlay -o "lowerdir=/$name,upperdir=$dir/$name,workdir=$dir/$name.work" $name /$name
done
for name in lib log cache; do
	mkdir $name
	mount --bind $name /var/$name
done

# The upstream kubelet sets these, and they are not namespaced.
mkdir /run/sysctl
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	cat /proc/sys/$name >"/run/sysctl/${name##*/}"
	mount --bind "/run/sysctl/${name##*/}" /proc/sys/$name
done

# Fresh mounts show this host's network and are rooted at its cgroup.
hierarchies=$(grep -E '^[^ ]+ /sys/fs/cgroup[^ ]* cgroup2? ' /proc/self/mounts)
umount -l /sys
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
while read -r _ target type options _; do
	mkdir -p "$target"
	mount -t "$type" -o "$options" cgroup "$target"
done <<<"$hierarchies"
if [[ -e /sys/fs/cgroup/cgroup.controllers ]]; then
	# With cgroup v2, only a cgroup without processes can delegate controllers.
	mkdir /sys/fs/cgroup/init
	echo $$ >/sys/fs/cgroup/init/cgroup.procs
	sed 's/[^ ]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
fi
mount --make-rshared /

# Both ends of the uplink are here, so no packet leaves. The address is Address in isolated.go.
echo bench >/proc/sys/kernel/hostname
ip link set lo up
ip link add uplink up type veth peer name gateway
ip link set gateway up
ip address add 192.0.2.2/24 dev uplink
ip route add default via 192.0.2.1
rm -f /etc/resolv.conf /etc/hosts
echo 'nameserver 192.0.2.1' >/etc/resolv.conf
printf '127.0.0.1 localhost\n192.0.2.2 bench\n' >/etc/hosts

"$command" &
wait $!
