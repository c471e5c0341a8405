resources: [db.yaml, sites.yaml]
