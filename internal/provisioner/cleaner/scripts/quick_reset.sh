#!/bin/sh
# Usage: LOCAL_PV_BLKDEVICE=DEVICE quick_reset.sh
# Discards the device if it can, and removes its signatures. Data may remain.

. "$(dirname "$0")/lib.sh"
open_device
wipefs --all --force "$device"
idle mke2fs -q -F "$device" # discards, and overwrites the old metadata
wipefs --all "$device"
