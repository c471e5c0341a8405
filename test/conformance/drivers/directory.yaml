# Describes a class of directory volumes to upstream's external storage tests.
StorageClass:
  FromExistingClassName: directory
DriverInfo:
  Name: directory.holdfast.dev
  MaxFileSize: 104857600
  SupportedSizeRange: {Min: 256Mi}
  SupportedMountOption: {noatime: {}}
  TopologyKeys: [kubernetes.io/hostname]
  Capabilities:
    persistence: true
    fsGroup: true
    exec: true
    multipods: true
    singleNodeVolume: true
    topology: true
    controllerExpansion: true
    readWriteOncePod: true
