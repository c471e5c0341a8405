{{- if eq .Values.tls.type "cert-manager" }}
{{- $name := include "metrics.fullname" . }}
{{- $options := .Values.tls.certManager }}
{{- $labels := merge (include "metrics.labels" . | fromYaml) ($options.labels | default dict) }}
{{- $metadata := include "metrics.fields" (dict "namespace" (include "metrics.namespace" .) "labels" $labels "annotations" $options.annotations) }}
{{- $issuer := $options.existingIssuer }}
{{- if not $issuer.enabled }}
{{- $issuer = dict "kind" "Issuer" "name" (print $name "-issuer") }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $issuer.name }}
  {{- $metadata | nindent 2 }}
spec:
  selfSigned: {}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
spec:
  secretName: {{ include "metrics.tlsSecret" . }}
  commonName: {{ $name }}
  dnsNames: {{- include "metrics.dnsNames" . | nindent 4 }}
  issuerRef:
    group: {{ $issuer.group | default "cert-manager.io" }}
    kind: {{ $issuer.kind }}
    name: {{ $issuer.name }}
  {{- include "metrics.fields" (pick $options "duration" "renewBefore") | nindent 2 }}
{{- end }}
