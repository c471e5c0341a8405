# The application of "Replacing a disk" in docs/cluster/provisioner.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: ${DEMO}
          imagePullPolicy: IfNotPresent
          args: [sleep, 24h]
          volumeMounts:
            - {name: data, mountPath: /volume}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: mounts
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Mi}
