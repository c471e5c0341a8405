# Installs Debian into a tar file.
# Arguments: the tar file, the suite, the mirror, the directory of the kernel's modules, further packages.
out=$1 suite=$2 mirror=$3 modules=$4 extra=$5

packages=systemd-sysv,udev,dbus,kmod,procps,linux-sysctl-defaults,systemd-resolved,apparmor,firewalld,nftables,iptables,iproute2,curl,ca-certificates
# A FUSE filesystem, for the test of a reboot.
packages=$packages,bindfs
# The images of the conformance tests are built from these.
packages=$packages,busybox-static,netcat-openbsd${extra:+,$extra}

mmdebstrap --quiet --variant=apt --format=tar --include="$packages" \
	--dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/locale/*' \
	--customize-hook='mkdir -p "$1/usr/lib/modules"' \
	--customize-hook="copy-in '$modules' /usr/lib/modules" \
	--customize-hook="chroot \"\$1\" depmod '${modules##*/}'" \
	--customize-hook='chroot "$1" systemctl enable systemd-networkd systemd-resolved firewalld apparmor' \
	--customize-hook='rm "$1/etc/dpkg/dpkg.cfg.d/99mmdebstrap"' \
	"$suite" "$out" "deb $mirror $suite main"
