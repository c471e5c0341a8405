#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE blkdiscard.sh
# Discards every block of the device.

. "$(dirname "$0")/lib.sh"
open_device
idle blkdiscard "$device" </dev/null # on a terminal it would refuse a device with a signature
