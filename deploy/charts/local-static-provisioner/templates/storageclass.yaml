{{- range .Values.classes }}
{{- if .storageClass }}
---
{{ include "provisioner.storageClass" (dict "root" $ "class" . "provisioner" "kubernetes.io/no-provisioner") }}
{{- else }}{{ include "provisioner.noReclaimPolicy" . }}
{{- end }}
{{- end }}
{{- range .Values.directoryClasses }}
{{- if ne (toString .storageClass) "false" }}
{{- $class := . }}
{{- range .aliases }}
{{- $alias := set (deepCopy $class) "name" . }}
{{- if kindIs "map" $alias.storageClass }}{{ $_ := unset $alias.storageClass "isDefaultClass" }}{{ end }}
---
{{ include "provisioner.storageClass" (dict "root" $ "class" $alias "provisioner" "directory.holdfast.dev") }}
allowVolumeExpansion: true
{{- end }}
---
{{ include "provisioner.storageClass" (dict "root" $ "class" . "provisioner" "directory.holdfast.dev") }}
allowVolumeExpansion: true
{{- else }}{{ include "provisioner.noReclaimPolicy" . }}
{{- end }}
{{- end }}
{{- if .Values.directoryClasses }}
---
# There is no CSI plugin. This object enables the scheduler's capacity check.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: directory.holdfast.dev
  labels: {{- include "provisioner.labels" . | nindent 4 }}
spec:
  attachRequired: false
  storageCapacity: true
{{- end }}
