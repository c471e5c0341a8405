{{/* Names and selector labels follow Helm's conventions. An upgrade cannot change them. */}}

{{- define "metrics.name" -}}
{{ .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "metrics.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name }}
{{- $full := contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name) }}
{{- .Values.fullnameOverride | default $full | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "metrics.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "metrics.fullname" .) "default") }}
{{- end }}

{{- define "metrics.selector" -}}
app.kubernetes.io/name: {{ include "metrics.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "metrics.labels" -}}
{{ include "metrics.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" | trunc 63 | trimAll "._-" }}
{{- with .Values.commonLabels }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}

{{- define "metrics.namespace" -}}
{{ .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{/* The server's port. On the host's network, upstream's default belongs to the kubelet. */}}
{{- define "metrics.port" -}}
{{- $port := .Values.containerPort | default (.Values.hostNetwork.enabled | default false | ternary 4443 10250) | int }}
{{- $args := concat (.Values.defaultArgs | default list) (.Values.args | default list) }}
{{- if and .Values.hostNetwork.enabled (or (eq $port 10250) (has "--secure-port=10250" $args)) }}
{{- fail "hostNetwork.enabled: the kubelet has the host's port 10250. Set containerPort to another port, such as 4443, and remove --secure-port from args." }}
{{- end }}
{{- $port }}
{{- end }}

{{/* The Secret of the serving certificate; empty if the server generates its own. */}}
{{- define "metrics.tlsSecret" -}}
{{- if eq .Values.tls.type "existingSecret" }}
{{- required "tls.existingSecret.name: name the Secret that holds tls.crt and tls.key" .Values.tls.existingSecret.name }}
{{- else if has .Values.tls.type (list "helm" "cert-manager") }}
{{- include "metrics.fullname" . }}
{{- else if ne .Values.tls.type "metrics-server" }}
{{- fail (printf "tls.type: %q is none of metrics-server, helm, cert-manager and existingSecret" .Values.tls.type) }}
{{- end }}
{{- end }}

{{/* The names in the serving certificate, as a YAML list. */}}
{{- define "metrics.dnsNames" -}}
{{- $host := print (include "metrics.fullname" .) "." (include "metrics.namespace" .) }}
{{- list $host (print $host ".svc") (print $host ".svc." .Values.tls.clusterDomain) | toYaml }}
{{- end }}

{{/* The entries of a dict that are not empty, as YAML. */}}
{{- define "metrics.fields" -}}
{{- $set := dict }}
{{- range $key, $value := . }}{{ if $value }}{{ $_ := set $set $key $value }}{{ end }}{{ end }}
{{- with $set }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* Grants a role to the service account. Takes the root context, the role's kind and name, the binding's name and, for a Role, its namespace. */}}
{{- define "metrics.binding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}Binding
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ . }}
  {{- end }}
  labels: {{- include "metrics.labels" .root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ .kind }}
  name: {{ .role }}
subjects:
  - kind: ServiceAccount
    name: {{ include "metrics.serviceAccount" .root }}
    namespace: {{ include "metrics.namespace" .root }}
{{- end }}
