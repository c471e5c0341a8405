# Unpacks Debian's kernel for virtual machines into boot and lib/modules.
# Arguments: the architecture, the path of hack/sysroot.
arch=$1 sysroot=$2

"$sysroot" "$arch" root "linux-image-cloud-$arch"
mkdir lib
mv root/boot .
mv root/usr/lib/modules lib
rm -r root

# Decompression is slow under emulation.
find lib -name '*.ko.xz' -exec xz --decompress {} +
# The package's scripts would list the dependencies of the modules.
busybox depmod -b . "$(ls lib/modules)"
