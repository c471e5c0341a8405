{{- /* The Secret is here because a generated certificate cannot be shared between files. */}}
{{- $name := include "metrics.fullname" . }}
{{- $namespace := include "metrics.namespace" . }}
{{- $tls := .Values.tls }}
{{- $caBundle := .Values.apiService.caBundle | default "" | b64enc }}
{{- $annotations := deepCopy (.Values.apiService.annotations | default dict) }}
{{- $injected := and (eq $tls.type "cert-manager") $tls.certManager.addInjectorAnnotations }}

{{- if $injected }}
{{- $_ := set $annotations "cert-manager.io/inject-ca-from" (print $namespace "/" $name) }}
{{- $caBundle = "" }}
{{- else if and (eq $tls.type "existingSecret") $tls.existingSecret.lookup (not $caBundle) }}
{{- with (lookup "v1" "Secret" $namespace (include "metrics.tlsSecret" .)).data }}
{{- $caBundle = get . "ca.crt" | default (get . "tls.crt") }}
{{- end }}
{{- else if eq $tls.type "helm" }}
{{- $pair := and $tls.helm.lookup (lookup "v1" "Secret" $namespace $name).data }}
{{- if not $pair }}
{{- $made := genSelfSignedCert $name nil (include "metrics.dnsNames" . | fromYamlArray) (int $tls.helm.certDurationDays) }}
{{- $pair = dict "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
{{- end }}
{{- $caBundle = get $pair "tls.crt" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
data: {{- toYaml $pair | nindent 2 }}
{{- end }}

{{- if .Values.apiService.create }}
{{- range $api, $priority := dict "v1.metrics.k8s.io" 200 "v1beta1.metrics.k8s.io" 100 "v1alpha1.metrics.holdfast.dev" 100 }}
{{- $version := splitList "." $api | first }}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: {{ $api }}
  labels: {{- include "metrics.labels" $ | nindent 4 }}
  {{- include "metrics.fields" (dict "annotations" $annotations) | nindent 2 }}
spec:
  group: {{ trimPrefix (print $version ".") $api }}
  version: {{ $version }}
  groupPriorityMinimum: 100
  versionPriority: {{ $priority }}
  service:
    name: {{ $name }}
    namespace: {{ $namespace }}
    port: {{ $.Values.service.port }}
  {{- if $caBundle }}
  caBundle: {{ $caBundle }}
  {{- else if and $.Values.apiService.insecureSkipTLSVerify (not $injected) }}
  insecureSkipTLSVerify: true
  {{- end }}
{{- end }}
{{- end }}
