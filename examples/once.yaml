# A pod that runs to completion, in its own namespace.
#
#   holdfast kubectl -n chores get pod sweep-NODE          # Completed
#   holdfast kubectl -n chores logs sweep-NODE
#
# It does not run again until the file changes or is removed and added again.
apiVersion: v1
kind: Namespace
metadata:
  name: chores
---
apiVersion: v1
kind: Pod
metadata:
  name: sweep
  namespace: chores
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 5
  activeDeadlineSeconds: 60
  containers:
    - name: sweep
      image: holdfast.local/demo:latest
      args: [echo, swept]
      resources:
        limits:
          cpu: 100m
          memory: 32Mi
