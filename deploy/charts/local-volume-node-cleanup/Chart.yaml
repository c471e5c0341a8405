apiVersion: v2
name: local-volume-node-cleanup
description: Holdfast's controller that deletes the local volumes and claims of deleted nodes
version: 0.1.0
appVersion: dev
