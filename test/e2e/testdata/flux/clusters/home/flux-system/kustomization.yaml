resources: [controllers, sync.yaml]
