package health

// Problems that measurements show.
const (
	// VolumeFull means that a claim or emptyDir has used 90 % of its bytes or inodes; once writes fail it is an error, also for a hostPath volume.
	VolumeFull Code = "VolumeFull"
	// VolumeFilling means that a claim has grown steadily and will be full within hours.
	VolumeFilling Code = "VolumeFilling"
	// VolumeOverSize means that a claim contains more than its size, which nothing enforces.
	VolumeOverSize Code = "VolumeOverSize"
	// NodeDiskFilling means that the node's disk is near its first eviction threshold, or will reach it within hours.
	NodeDiskFilling Code = "NodeDiskFilling"
	// MemoryNearLimit means that a container uses 90 % of its memory limit, not counting the page cache.
	MemoryNearLimit Code = "MemoryNearLimit"
	// ScrapeFailing means that the metrics server cannot read a node's usage.
	ScrapeFailing Code = "ScrapeFailing"
	// HistoryNotSaved means that usage or past problems cannot be written to disk; workloads are not affected.
	HistoryNotSaved Code = "HistoryNotSaved"
)
