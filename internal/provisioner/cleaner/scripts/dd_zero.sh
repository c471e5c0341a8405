#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE dd_zero.sh [PASSES]
# Overwrites the device with zeros, once unless PASSES says more.

. "$(dirname "$0")/lib.sh"
passes=${1-1}
need_number "$passes"
open_device
pass=0
while [ "$pass" -eq 0 ] || [ "$pass" -lt "$passes" ]; do
	idle shred --verbose --iterations=0 --zero "$device"
	pass=$((pass + 1))
done
