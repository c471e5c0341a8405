apiVersion: v2
name: local-static-provisioner
description: Holdfast's provisioner, which offers local disks and directories as PersistentVolumes (Kubernetes 1.34 to 1.38)
version: 0.1.0
appVersion: dev
