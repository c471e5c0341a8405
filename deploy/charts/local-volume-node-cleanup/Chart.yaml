apiVersion: v2
name: local-volume-node-cleanup
description: Holdfast's controller that deletes the local volumes and claims of deleted nodes (Kubernetes 1.34 to 1.38)
version: 0.1.0
appVersion: dev
