# Describes a class of whole disks to upstream's external storage tests.
StorageClass:
  FromExistingClassName: disk
DriverInfo:
  Name: disk.holdfast.dev
  MaxFileSize: 1048576
  SupportedSizeRange: {Min: 32Mi}
  TopologyKeys: [kubernetes.io/hostname]
  Capabilities:
    persistence: true
    block: true
    fsGroup: true
    exec: true
    multipods: true
    singleNodeVolume: true
    topology: true
    readWriteOncePod: true
