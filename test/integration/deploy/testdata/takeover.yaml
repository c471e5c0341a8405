# The values behind upstream/provisioner.yaml, and a class of directories.
useJobForCleaning: true
classes:
  - name: mounts
    hostDir: ${DISKS}/mounts
    mountDir: /mnt/mounts
    storageClass: true
  - name: devices
    hostDir: ${DISKS}/devices
    mountDir: /mnt/devices
    volumeMode: Block
    blockCleanerCommand: [/scripts/shred.sh, "1"]
    storageClass: true
directoryClasses:
  - name: directories
    hostDir: ${DISKS}/directories
stateDir: ${DISKS}/state
# The test's kubelet directory is not on a shared mount, which propagation requires.
kubeletPodsDir: ${DISKS}/pods
