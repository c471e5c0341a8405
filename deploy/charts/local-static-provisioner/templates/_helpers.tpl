{{/* Names and selector labels follow Helm's conventions. An upgrade cannot change them. */}}

{{- define "provisioner.name" -}}
{{ .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "provisioner.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name }}
{{- $full := contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name) }}
{{- .Values.fullnameOverride | default $full | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "provisioner.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "provisioner.fullname" .) "default") }}
{{- end }}

{{- define "provisioner.selector" -}}
app.kubernetes.io/name: {{ include "provisioner.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "provisioner.labels" -}}
{{ include "provisioner.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" | trunc 63 | trimAll "._-" }}
{{- end }}

{{/* The entries of a dict that are not empty, as YAML. */}}
{{- define "provisioner.fields" -}}
{{- $set := dict }}
{{- range $key, $value := . }}{{ if $value }}{{ $_ := set $set $key $value }}{{ end }}{{ end }}
{{- with $set }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* Grants a role to the service account. Takes the root context, the role's kind and name, the binding's name and, for a Role, its namespace. */}}
{{- define "provisioner.binding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}Binding
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ . }}
  {{- end }}
  labels: {{- include "provisioner.labels" .root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ .kind }}
  name: {{ .role }}
subjects:
  - kind: ServiceAccount
    name: {{ include "provisioner.serviceAccount" .root }}
    namespace: {{ .root.Release.Namespace }}
{{- end }}

{{/* The hostDir of a class. With a deviceSelector it only holds the provisioner's links, and is optional. */}}
{{- define "provisioner.hostDir" -}}
{{- if and .deviceSelector (not .hostDir) }}/var/lib/holdfast-disks/{{ .name }}
{{- else }}{{ required (printf "class %s needs a hostDir" .name) .hostDir }}
{{- end }}
{{- end }}

{{/* A list of classes as the map that the provisioner reads. */}}
{{- define "provisioner.classMap" -}}
{{- $map := dict }}
{{- range . }}
{{- $name := required "every class needs a name" .name }}
{{- if hasKey $map $name }}{{ fail (printf "class %s is listed twice" $name) }}{{ end }}
{{- $hostDir := include "provisioner.hostDir" . }}
{{- $class := omit . "name" "storageClass" "reclaimPolicy" "allowedTopologies" }}
{{- /* As in upstream's chart, an empty command selects the default cleaner. */}}
{{- if not .blockCleanerCommand }}{{ $_ := unset $class "blockCleanerCommand" }}{{ end }}
{{- if not .fsCleanerCommand }}{{ $_ := unset $class "fsCleanerCommand" }}{{ end }}
{{- $_ := set $class "hostDir" $hostDir }}
{{- $_ := set $map $name (set $class "mountDir" (.mountDir | default $hostDir)) }}
{{- end }}
{{- toYaml $map }}
{{- end }}

{{/* Host volumes by mount path; classes may share one. They have upstream's names, which init containers refer to. */}}
{{- define "provisioner.mounts" -}}
{{- $mounts := dict }}
{{- if .Values.mountDevVolume }}{{ $_ := set $mounts "/dev" (dict "name" "provisioner-dev" "hostDir" "/dev") }}{{ end }}
{{- range concat (.Values.classes | default list) (.Values.directoryClasses | default list) }}
{{- $name := required "every class needs a name" .name }}
{{- $hostDir := clean (include "provisioner.hostDir" .) }}
{{- $path := clean (.mountDir | default $hostDir) }}
{{- if not (hasKey $mounts $path) }}
{{- $_ := set $mounts $path (dict "name" (replace "." "-" $name) "hostDir" $hostDir) }}
{{- else if ne (get $mounts $path).hostDir $hostDir }}
{{- fail (printf "class %s: mountDir %s is taken by another hostDir" $name $path) }}
{{- end }}
{{- end }}
{{- range $i, $class := .Values.directoryClasses }}
{{- if eq (toString .quota) "Image" }}
{{- if not (and $.Values.privileged $.Values.mountDevVolume) }}{{ fail (printf "class %s: quota Image needs privileged and mountDevVolume" .name) }}{{ end }}
{{- /* The kubelet must see the image files that the provisioner mounts. */}}
{{- $_ := set (get $mounts (clean (.mountDir | default (include "provisioner.hostDir" .)))) "propagation" "Bidirectional" }}
{{- end }}
{{- with .adoptFrom }}
{{- if not (hasKey $mounts (clean .)) }}
{{- $_ := set $mounts (clean .) (dict "name" (print "provisioner-adopt-" $i) "hostDir" (clean .) "readOnly" true) }}
{{- else if ne (get $mounts (clean .)).hostDir (clean .) }}
{{- fail (printf "class %s: adoptFrom %s is the mountDir of another hostDir" $class.name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $mounts }}
{{- end }}

{{/* The StorageClass of a class. Takes the root context, the class and the default provisioner. */}}
{{- define "provisioner.storageClass" -}}
{{- $options := kindIs "map" .class.storageClass | ternary .class.storageClass dict }}
{{- $policy := $options.reclaimPolicy | default .class.reclaimPolicy | default "Delete" }}
{{- if ne $policy (.class.reclaimPolicy | default $policy) }}
{{- fail (printf "class %s: reclaimPolicy and storageClass.reclaimPolicy differ; set only one" .class.name) }}
{{- else if not (has $policy (list "Delete" "Retain")) }}
{{- fail (printf "class %s: reclaimPolicy must be Delete or Retain, not %s" .class.name $policy) }}
{{- end -}}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .class.name | quote }}
  labels: {{- include "provisioner.labels" .root | nindent 4 }}
  {{- if $options.isDefaultClass }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: {{ $options.provisioner | default .provisioner }}
reclaimPolicy: {{ $policy }}
volumeBindingMode: WaitForFirstConsumer
{{- with .class.allowedTopologies }}
{{- /* As in upstream's chart, it is a list or a template that renders one. */}}
allowedTopologies: {{- tpl (kindIs "string" . | ternary . (toYaml .)) $.root | nindent 2 }}
{{- end }}
{{- end }}

{{/* Rejects a reclaimPolicy on a class whose StorageClass the chart does not create. */}}
{{- define "provisioner.noReclaimPolicy" -}}
{{- if .reclaimPolicy }}
{{- fail (printf "class %s: reclaimPolicy has no effect, because the chart does not create its StorageClass; set storageClass: true, or set the policy in your own StorageClass" .name) }}
{{- end }}
{{- end }}
