# shellcheck shell=sh
# What the cleaner scripts share. They source it with their own arguments.
set -eu

# The help of a script is the comment at its top.
if [ "${1-}" = -h ]; then
	while IFS= read -r line && [ -n "$line" ]; do
		case $line in '# '*) echo "${line#??}" ;; esac
	done <"$0"
	exit 0
fi

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# open_device sets $device to a name that leads to the same device for as long as the
# script runs, and refuses a device that is in use.
open_device() {
	[ -b "${LOCAL_PV_BLKDEVICE-}" ] || fail "LOCAL_PV_BLKDEVICE must name a block device, and is '${LOCAL_PV_BLKDEVICE-}'"
	exec 9<"$LOCAL_PV_BLKDEVICE"
	device=/proc/self/fd/9
	# Even in a dry run wipefs opens the device exclusively. No signature has this type.
	wipefs --all --no-act --types none "$device" || fail "$LOCAL_PV_BLKDEVICE is in use or cannot be opened"
}

need_number() {
	case $1 in '' | *[!0-9]*) fail "the argument is a number of passes, not '$1'" ;; esac
}

# idle runs a program so that the I/O of all others goes first.
idle() {
	if command -v ionice >/dev/null; then ionice -t -c 3 "$@"; else "$@"; fi
}
