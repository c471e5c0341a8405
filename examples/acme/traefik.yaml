# Traefik on ports 80 and 443 of the host, with a certificate from Let's Encrypt for
# the host names of every Ingress. Port 80 redirects to HTTPS. Copy this file into
# the manifest directory, in place of ingress/traefik.yaml.
apiVersion: v1
kind: Namespace
metadata:
  name: traefik
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: traefik
  namespace: traefik
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: traefik
rules:
  - apiGroups: [""]
    resources: [configmaps, namespaces, nodes, secrets, services]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses, ingresses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: traefik
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: traefik
subjects:
  - kind: ServiceAccount
    name: traefik
    namespace: traefik
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
spec:
  controller: traefik.io/ingress-controller
---
# The account and the certificates. Set no fsGroup: Traefik rejects a file that a group can read.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acme
  namespace: traefik
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: traefik
  namespace: traefik
spec:
  strategy: {type: Recreate} # two pods must not write acme.json
  selector:
    matchLabels:
      app: traefik
  template:
    metadata:
      labels:
        app: traefik
    spec:
      serviceAccountName: traefik
      containers:
        - name: traefik
          image: docker.io/library/traefik:v3.7.1
          args:
            - --entrypoints.web.address=:8000
            - --entrypoints.web.http.redirections.entrypoint.to=:443
            - --entrypoints.websecure.address=:8443
            - --entrypoints.websecure.http.tls.certresolver=acme
            - --certificatesresolvers.acme.acme.caserver=https://acme-v02.api.letsencrypt.org/directory
            - --certificatesresolvers.acme.acme.httpchallenge.entrypoint=web
            - --certificatesresolvers.acme.acme.storage=/data/acme.json
            - --entrypoints.traefik.address=:8080
            - --ping
            - --providers.kubernetesingress
            - --providers.kubernetesingress.ingressendpoint.publishedservice=traefik/traefik
            - --providers.file.directory=/middlewares
            # For the Gateway API, uncomment these lines; see ../gateway/class.yaml.
            # - --providers.kubernetesgateway
            # - --providers.kubernetesgateway.statusaddress.service.namespace=traefik
            # - --providers.kubernetesgateway.statusaddress.service.name=traefik
            - --global.checknewversion=false
            - --global.sendanonymoususage=false
          ports:
            - {name: web, containerPort: 8000}
            - {name: websecure, containerPort: 8443}
          readinessProbe:
            httpGet: {path: /ping, port: 8080}
            periodSeconds: 2
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: acme, mountPath: /data}
            - {name: middlewares, mountPath: /middlewares}
      volumes:
        - {name: acme, persistentVolumeClaim: {claimName: acme}}
        - {name: middlewares, secret: {secretName: middlewares, optional: true}} # such as passwords
---
apiVersion: v1
kind: Service
metadata:
  name: traefik
  namespace: traefik
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true # Traefik requests certificates before its first probe
  selector:
    app: traefik
  ports:
    - {name: web, port: 80, targetPort: web}
    - {name: websecure, port: 443, targetPort: websecure}
