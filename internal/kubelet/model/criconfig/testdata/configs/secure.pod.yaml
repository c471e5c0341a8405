apiVersion: v1
kind: Pod
metadata: {name: secure, namespace: default, uid: u-secure}
spec:
  securityContext:
    runAsUser: 1000
    runAsGroup: 2000
    fsGroup: 3000
    supplementalGroups: [4000, 5000]
    supplementalGroupsPolicy: Merge
    seccompProfile: {type: RuntimeDefault}
    seLinuxOptions: {level: "s0:c1,c2"}
    sysctls: [{name: net/ipv4/tcp_syncookies, value: "1"}]
  containers:
  - name: main
    image: "a:1"
    securityContext:
      runAsUser: 1001
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities: {add: [NET_ADMIN], drop: [ALL]}
      seccompProfile: {type: Localhost, localhostProfile: "profiles/../../x.json"}
      appArmorProfile: {type: Localhost, localhostProfile: k8s-mine}
  - name: other
    image: "a:1"
    securityContext: {procMount: Unmasked}
