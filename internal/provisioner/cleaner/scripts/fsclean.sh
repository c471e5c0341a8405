#!/bin/sh
# Usage: LOCAL_PV_FILESYSTEM=DIRECTORY fsclean.sh
# Deletes everything in the directory, without entering other filesystems.

. "$(dirname "$0")/lib.sh"
[ -d "${LOCAL_PV_FILESYSTEM-}" ] || fail "LOCAL_PV_FILESYSTEM must name a directory, and is '${LOCAL_PV_FILESYSTEM-}'"
cd -- "$LOCAL_PV_FILESYSTEM"
idle find . -xdev -mindepth 1 -delete
