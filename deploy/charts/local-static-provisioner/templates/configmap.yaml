{{- $settings := pick .Values "labelsForPV" "setPVOwnerRef" "useJobForCleaning" "useNodeNameOnly" "minResyncPeriod" "removeNodeNotReadyTaint" "provisionerNotReadyNodeTaintKey" "maxConcurrentCleanings" "cleanBytesPerSecond" }}
{{- $_ := set $settings "nodeLabelsForPV" .Values.nodeLabels }}
{{- $_ := set $settings "jobTolerations" .Values.tolerations }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "provisioner.fullname" . }}-config
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
data:
  storageClassMap: | {{- include "provisioner.classMap" .Values.classes | nindent 4 }}
  {{- with .Values.directoryClasses }}
  directoryClassMap: | {{- include "provisioner.classMap" . | nindent 4 }}
  {{- end }}
  {{- range $key, $value := $settings }}
  {{- if $value }}
  {{ $key }}: | {{- toYaml $value | nindent 4 }}
  {{- end }}
  {{- end }}
