#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE blkdiscard.sh
# Discards every block of the device, and overwrites it with zeros if data remains.

. "$(dirname "$0")/lib.sh"
open_device
# On a terminal blkdiscard would refuse a device with a signature.
idle blkdiscard "$device" </dev/null || echo "$LOCAL_PV_BLKDEVICE was not discarded" >&2
# A read error counts as data.
remains=$({ idle cat "$device" || echo; } | tr -d '\000' | head -c 1 | wc -c)
if [ "$remains" -ne 0 ]; then
	idle shred --verbose --iterations=0 --zero "$device"
fi
