# A private CA, for names that only your own network knows. The ClusterIssuer
# "private-ca" signs with it. These objects are applied once cert-manager runs.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: private-ca
  namespace: cert-manager
spec:
  isCA: true
  commonName: Private CA
  duration: 87600h
  secretName: private-ca
  privateKey:
    algorithm: ECDSA
  issuerRef:
    kind: ClusterIssuer
    name: self-signed
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: private-ca
spec:
  ca:
    secretName: private-ca
