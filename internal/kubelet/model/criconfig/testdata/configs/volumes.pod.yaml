apiVersion: v1
kind: Pod
metadata: {name: volumes, namespace: default, uid: u-volumes}
spec:
  volumes:
  - {name: scratch, emptyDir: {}}
  - {name: settings, configMap: {name: settings}}
  - {name: host, hostPath: {path: /srv}}
  - {name: claim, persistentVolumeClaim: {claimName: c, readOnly: true}}
  containers:
  - name: main
    image: "a:1"
    volumeMounts:
    - {name: scratch, mountPath: /scratch, mountPropagation: HostToContainer}
    - {name: settings, mountPath: /settings}
    - {name: host, mountPath: /host, mountPropagation: Bidirectional}
    - {name: host, mountPath: host-ro, readOnly: true}
    - {name: claim, mountPath: /claim}
