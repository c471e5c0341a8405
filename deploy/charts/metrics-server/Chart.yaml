apiVersion: v2
name: metrics-server
description: Holdfast's metrics server, for kubectl top and the autoscalers (Kubernetes 1.34 to 1.38)
version: 0.1.0
appVersion: dev
