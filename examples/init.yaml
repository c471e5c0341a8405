# A pod with an init container and a sidecar.
#
#   holdfast kubectl logs prepared-NODE                # prints what the init container wrote
#   holdfast kubectl logs prepared-NODE -c helper
#
# "prepare" runs to completion, then "helper" starts and keeps running (an init container
# with restartPolicy Always is a sidecar), then "app".
apiVersion: v1
kind: Pod
metadata:
  name: prepared
spec:
  restartPolicy: OnFailure
  initContainers:
    - name: prepare
      image: holdfast.local/demo:latest
      args: [write, /prepared/greeting, prepared before the start]
      volumeMounts:
        - name: prepared
          mountPath: /prepared
    - name: helper
      image: holdfast.local/demo:latest
      restartPolicy: Always
      args: [serve]
      startupProbe:
        httpGet:
          path: /healthz
          port: 8080
        periodSeconds: 1
  containers:
    - name: app
      image: holdfast.local/demo:latest
      args: [cat, /prepared/greeting]
      volumeMounts:
        - name: prepared
          mountPath: /prepared
  volumes:
    - name: prepared
      emptyDir:
        medium: Memory
        sizeLimit: 1Mi
