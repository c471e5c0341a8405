apiVersion: v2
name: metrics-server
description: Holdfast's metrics server, for kubectl top and the autoscalers
version: 0.1.0
appVersion: dev
