package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// syncDisks writes the page cache of the node's filesystems to their devices, which takes one flush of each.
func (n *idleNode) syncDisks() error {
	for _, dir := range []string{diskDir, podLogsDir} {
		if err := syncFilesystem(n.proc("root" + dir)); err != nil {
			return fmt.Errorf("sync the filesystem of %s: %w", dir, err)
		}
	}
	return nil
}

func syncFilesystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}

// deviceStat returns the counters of the block device that holds a directory of the node.
func (n *idleNode) deviceStat(dir string) (written, flushes int64, err error) {
	var disk unix.Stat_t
	if err := unix.Stat(n.proc("root"+dir), &disk); err != nil {
		return 0, 0, fmt.Errorf("find the block device of %s: %w", dir, err)
	}
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(disk.Dev), unix.Minor(disk.Dev)))
	if err != nil {
		return 0, 0, err
	}
	return parseBlockStat(string(stat))
}

// parseBlockStat parses /sys/block/DEVICE/stat; see the kernel's Documentation/block/stat.rst.
func parseBlockStat(text string) (written, flushes int64, err error) {
	const sectorsField, flushesField, sectorSize = 6, 15, 512
	fields := strings.Fields(text)
	if len(fields) <= flushesField {
		return 0, 0, fmt.Errorf("the block device's stats %q do not count flushes; Linux 5.5 does", text)
	}
	sectors, err := strconv.ParseInt(fields[sectorsField], 10, 64)
	if err != nil {
		return 0, 0, err
	}
	flushes, err = strconv.ParseInt(fields[flushesField], 10, 64)
	return sectors * sectorSize, flushes, err
}
