# A pod with volumes that need no other objects: memory, an image as a read-only
# directory, and downward API files.
#
#   holdfast kubectl exec shelf-NODE -- /demo cat /about/labels
#   holdfast kubectl exec shelf-NODE -- /demo ls /image
apiVersion: v1
kind: Pod
metadata:
  name: shelf
  labels:
    app: shelf
spec:
  volumes:
    - name: scratch # removed with the pod, never written to disk
      emptyDir:
        medium: Memory
        sizeLimit: 16Mi
    - name: image # pulled like a container image
      image:
        reference: holdfast.local/demo:latest
        pullPolicy: IfNotPresent
    - name: about
      projected:
        sources:
          - downwardAPI:
              items:
                - path: labels
                  fieldRef:
                    fieldPath: metadata.labels
  containers:
    - name: shelf
      image: holdfast.local/demo:latest
      args: [sleep, forever]
      volumeMounts:
        - name: scratch
          mountPath: /scratch
        - name: image
          mountPath: /image
        - name: about
          mountPath: /about
