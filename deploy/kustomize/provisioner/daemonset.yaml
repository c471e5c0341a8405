apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: local-static-provisioner
  namespace: default
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: local-static-provisioner
      app.kubernetes.io/instance: local-static-provisioner
  template:
    metadata:
      labels:
        app.kubernetes.io/name: local-static-provisioner
        app.kubernetes.io/instance: local-static-provisioner
    spec:
      serviceAccountName: local-static-provisioner
      priorityClassName: system-node-critical # it frees the space of deleted claims, so it must run under disk pressure
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: provisioner
          image: holdfast.local/local-volume-provisioner:dev
          args: [--state-dir=/var/lib/holdfast-provisioner]
          env:
            - name: MY_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: MY_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MY_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: HOLDFAST_HOST_STATE_DIR # the hostPath of provisioner-state, where the kubelet reads the records
              value: /var/lib/holdfast-provisioner/local-static-provisioner
          ports:
            - {name: metrics, containerPort: 8080}
          securityContext: {privileged: true}
          livenessProbe:
            tcpSocket: {port: metrics}
            initialDelaySeconds: 10
            periodSeconds: 60
            timeoutSeconds: 5
          readinessProbe:
            tcpSocket: {port: metrics}
          volumeMounts:
            - {name: provisioner-config, mountPath: /etc/provisioner/config, readOnly: true}
            - {name: provisioner-state, mountPath: /var/lib/holdfast-provisioner}
            - {name: provisioner-pods, mountPath: /var/lib/kubelet/pods, readOnly: true, mountPropagation: HostToContainer}
            - {name: provisioner-host-mounts, mountPath: /etc/provisioner/host-mountinfo, readOnly: true}
            - {name: provisioner-dev, mountPath: /dev}
            - {name: local-disks, mountPath: /mnt/disks, mountPropagation: HostToContainer}
      volumes:
        - name: provisioner-config
          configMap: {name: local-static-provisioner-config}
        - name: provisioner-state
          hostPath: {path: /var/lib/holdfast-provisioner/local-static-provisioner, type: DirectoryOrCreate}
        - name: provisioner-pods # change the path if the kubelet has another --root-dir
          hostPath: {path: /var/lib/kubelet/pods, type: DirectoryOrCreate}
        - name: provisioner-host-mounts # shows when the host replaces the disk of a hostDir
          hostPath: {path: /proc/1/mountinfo}
        - name: provisioner-dev
          hostPath: {path: /dev}
        - name: local-disks
          hostPath: {path: /mnt/disks, type: DirectoryOrCreate}
