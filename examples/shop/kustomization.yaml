# The application of docs/install/from-compose.md. It needs your own image, and your files .env and shop.conf
# beside this file.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [storage.yaml, db.yaml, web.yaml]
secretGenerator:
  - {name: env, namespace: shop, envs: [.env]}
configMapGenerator:
  - {name: web, namespace: shop, files: [shop.conf]}
# Otherwise each edit of .env renames the Secret, which restarts every pod that uses any of its variables.
generatorOptions: {disableNameSuffixHash: true}
