package health

// Problems of the devices that pods use.
const (
	// DeviceCheckpointDamaged means that the record of which pod has which device of a device plugin was lost.
	DeviceCheckpointDamaged Code = "DeviceCheckpointDamaged"
	// DRACheckpointDamaged means that the record of the ResourceClaims that DRA drivers have prepared was lost.
	DRACheckpointDamaged Code = "DRACheckpointDamaged"
)
