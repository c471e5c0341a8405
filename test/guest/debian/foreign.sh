# Unpacks Debian for another architecture into root.tar and vmlinuz. The host cannot run the
# packages' scripts, so this one does the little of their work that a boot needs.
# Arguments: the architecture, the path of hack/sysroot.
arch=$1 sysroot=$2
PATH=$PATH:/usr/sbin
umask 022

"$sysroot" "$arch" root "linux-image-cloud-$arch" \
	base-passwd bash coreutils dash diffutils dpkg findutils grep gzip init-system-helpers libc-bin perl-base sed util-linux \
	systemd-sysv udev dbus kmod procps linux-sysctl-defaults systemd-resolved iptables iproute2 curl

cp root/usr/share/base-passwd/passwd.master root/etc/passwd # systemd-sysusers adds the rest
cp root/usr/share/base-passwd/group.master root/etc/group
for name in iptables ip6tables; do
	for suffix in '' -save -restore; do
		ln -s xtables-nft-multi root/usr/sbin/$name$suffix
	done
done
rm -rf root/var/run
ln -s ../run root/var/run
systemctl --root=root --quiet enable systemd-networkd systemd-resolved
# It takes longer than its timeout under emulation, and no device needs its database.
systemctl --root=root --quiet mask systemd-hwdb-update.service

depmod --basedir root "$(ls root/usr/lib/modules)"
mv root/boot/vmlinuz-* vmlinuz
tar -cf root.tar -C root --owner=0 --group=0 --numeric-owner .
rm -r root
