#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE shred.sh [PASSES]
# Overwrites the device with random bytes PASSES times (default 3), then with zeros.

. "$(dirname "$0")/lib.sh"
passes=${1-3}
need_number "$passes"
open_device
idle shred --verbose --iterations="$passes" --zero "$device"
