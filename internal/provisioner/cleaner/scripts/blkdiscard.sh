#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE blkdiscard.sh
# Has the kernel zero every block of the device, and overwrites it if data remains.

. "$(dirname "$0")/lib.sh"
open_device
# A plain discard is not enough: a discarded block may read as zero now and as data later.
# On a terminal blkdiscard would reject a device with a signature.
if idle blkdiscard --zeroout "$device" </dev/null; then
	# A read error counts as data.
	remains=$({ idle cat "$device" || echo; } | tr -d '\000' | head -c 1 | wc -c)
	[ "$remains" -ne 0 ] || exit 0
fi
idle shred --verbose --iterations=0 --zero "$device"
