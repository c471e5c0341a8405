version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}

  - package-ecosystem: gomod
    directories: [/, /runtime, /runtime/*, /tools]
    schedule: {interval: weekly}
    groups:
      go: {patterns: ["*"]}
    ignore: # hack/upgrade-kubernetes keeps these at one version in all modules
      - dependency-name: k8s.io/*
      - dependency-name: sigs.k8s.io/*
      - dependency-name: go.etcd.io/*
