apiVersion: example.com/v1
kind: Widget
metadata: {name: blue}
spec: {size: 3, enabled: "yes"}
---
# The test makes the Widget its owner.
apiVersion: v1
kind: Secret
metadata: {name: blue}
stringData: {key: generated}
---
# It has no backend, so it would reject the Widget if it were applied first.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: widgets}
webhooks:
- name: widgets.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: widget-operator}}
  rules: [{apiGroups: [example.com], apiVersions: [v1], resources: [widgets], operations: [CREATE]}]
