package dirpool

const (
	kibibyte = 1 << 10
	mebibyte = 1 << 20

	// fitHeadroomPercent is the free space that a volume gets if it must grow for its data. Few
	// applications start on a full volume.
	fitHeadroomPercent = 10
	// bytesPerInode is the inode ratio of the filesystem in an image file.
	bytesPerInode = 16 * kibibyte
)

// Fit returns the size, in bytes, that a volume with that quota needs for its data. files is the number
// of files in the data, and space is the bytes that they occupy. The result is size if the data fits
// into that, and is otherwise larger.
func Fit(size int64, quota Quota, space, files int64) int64 {
	if quota == QuotaNever || fits(size, quota, space, files) {
		return size
	}
	space += space / 100 * fitHeadroomPercent
	files += files / 100 * fitHeadroomPercent
	size = max(size, space) / mebibyte * mebibyte
	for !fits(size, quota, space, files) {
		// Each step adds a 64th of the size, in whole mebibytes.
		size += max(1, size/mebibyte/64) * mebibyte
	}
	return size
}

// fits reports whether the files fit into a volume of that size. In doubt it returns false.
func fits(size int64, quota Quota, space, files int64) bool {
	if quota != QuotaImage {
		// btrfs counts its metadata against the limit, and reserves more of it while it writes.
		return space+space/50+files*kibibyte+256*kibibyte <= size
	}
	const reservedInodes = 16
	if files+reservedInodes > size/bytesPerInode {
		return false
	}
	// The inode tables, the bitmaps and the blocks that ext4 reserves take less than 5 percent.
	return space+journalSize(size)+size/20+256*kibibyte <= size
}

// journalSize returns at least the size of the journal that mke2fs creates with blocks of 4 KiB.
func journalSize(size int64) int64 {
	switch {
	case size < 8*mebibyte:
		return 0
	case size < 128*mebibyte:
		return 4 * mebibyte
	default:
		return min(max(16*mebibyte, size/32), 1024*mebibyte)
	}
}
