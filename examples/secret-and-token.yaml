# A pod with a password from a Secret and a token for the Kubernetes API.
#
#   holdfast kubectl exec vault-NODE -- /demo ls /run/secrets/app
#   holdfast kubectl exec vault-NODE -- /demo env DATABASE_USER
#   holdfast kubectl exec vault-NODE -- /demo ls /var/run/secrets/kubernetes.io/serviceaccount
#
# The token identifies the pod to the API. It has no permissions until a RoleBinding
# grants some: kubectl create rolebinding … --serviceaccount=default:vault
apiVersion: v1
kind: ServiceAccount
metadata:
  name: vault
---
apiVersion: v1
kind: Secret
metadata:
  name: database
stringData:
  user: holdfast
  password: change-me
---
apiVersion: v1
kind: Pod
metadata:
  name: vault
spec:
  serviceAccountName: vault
  containers:
    - name: app
      image: holdfast.local/demo:latest
      args: [sleep, forever]
      env:
        - name: DATABASE_USER
          valueFrom:
            secretKeyRef:
              name: database
              key: user
      volumeMounts:
        - name: database
          mountPath: /run/secrets/app
          readOnly: true
  volumes:
    - name: database
      secret:
        secretName: database
        defaultMode: 0400
