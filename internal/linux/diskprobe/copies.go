package diskprobe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// peerTimeout limits the read of a peer. It is well below the timeout of the entry that waits for the result.
const peerTimeout = time.Second

// A peer is a device whose UUIDs may be copies of another device's.
type peer struct {
	number                        uint64
	partitionUUID, filesystemUUID string
}

// markSharedUUIDs sets the fields of a device's identity that say which of its UUIDs another device has too. A unique
// serial number makes UUIDs irrelevant, so a host whose volumes have one never reads its other disks.
func (v *view) markSharedUUIDs(id *Identity, filesystemUUID string) {
	if id.hasUniqueSerial() || id.PartitionUUID == "" && filesystemUUID == "" {
		return
	}
	once, _ := v.peers.LoadOrStore(id.Start, sync.OnceValue(func() []peer { return v.readPeers(id.Start) }))
	for _, p := range once.(func() []peer)() {
		hasPartition := agree(p.partitionUUID, id.PartitionUUID)
		hasFilesystem := agree(p.filesystemUUID, filesystemUUID)
		if (hasPartition || hasFilesystem) && !isSameStorage(p.number, id.Device) {
			id.SharedPartitionUUID = id.SharedPartitionUUID || hasPartition
			id.SharedFilesystemUUID = id.SharedFilesystemUUID || hasFilesystem
		}
	}
}

// isSameStorage reports whether two devices are one, or one is stacked on the other. The upstream kubelet, for
// example, puts a loop device on each raw block volume.
func isSameStorage(a, b uint64) bool {
	return a == b || slices.Contains(lowerDevices(blockdev.Whole(a)), b) || slices.Contains(lowerDevices(blockdev.Whole(b)), a)
}

// readPeers returns the devices with the given [Identity.Start]. No other device can be mistaken for one of them.
// A device that fails or hangs has no UUIDs in the result, because it cannot be used as a volume either.
func (v *view) readPeers(start string) []peer {
	numbers := slices.DeleteFunc(deviceNumbers("/sys/class/block/*"), func(number uint64) bool {
		return attribute(number, "start") != start || deviceSize(number) == 0
	})
	peers := make([]peer, len(numbers))
	staggered(len(numbers), func(i int) {
		ctx := context.Background() //nolint:forbidigo // all users of the view share the result
		peers[i], _ = fscall.Do(ctx, v.calls, fmt.Sprint("UUIDs of ", numbers[i]), peerTimeout, func() (peer, error) {
			return v.readPeer(numbers[i]), nil
		})
	})
	return peers
}

func (v *view) readPeer(number uint64) peer {
	return peer{number: number, partitionUUID: v.partitionUUID(number), filesystemUUID: v.filesystemUUID(number)}
}

// partitionUUID returns "" for a whole disk, if the disk cannot be read, or if its partition table has no UUID.
func (v *view) partitionUUID(number uint64) string {
	disk := blockdev.Whole(number)
	if disk == number {
		return ""
	}
	uuid, _ := readCached(v.media, number, "partition UUID", func() (string, error) {
		file := openNumber(disk)
		if file == nil {
			return "", nil
		}
		defer file.Close()
		index, _ := strconv.Atoi(attribute(number, "partition"))
		return blockdev.PartitionUUID(blockdev.DirectReader{File: file}, deviceSize(disk), index)
	})
	return uuid
}

// filesystemUUID returns "" if the device cannot be read, or has no filesystem with a UUID.
func (v *view) filesystemUUID(number uint64) string {
	uuid, _ := readCached(v.media, number, "filesystem UUID", func() (string, error) {
		file := openNumber(number)
		if file == nil {
			return "", errors.ErrUnsupported // An error is not cached, and the device may be opened through its entry.
		}
		defer file.Close()
		return blockdev.FilesystemUUID(blockdev.DirectReader{File: file}, deviceSize(number))
	})
	return uuid
}
