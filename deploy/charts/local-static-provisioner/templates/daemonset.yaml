{{- if .Values.enableWindows }}
{{- fail "enableWindows: Holdfast runs on Linux only. Set it to false, and keep upstream's chart for Windows nodes." }}
{{- end }}
{{- if or .Values.common .Values.daemonset }}
{{- fail "common and daemonset are values of upstream's chart before 2.0: move their keys to the top level" }}
{{- end }}
{{- $name := include "provisioner.fullname" . }}
{{- $image := tpl .Values.image . }}
{{- $mounts := include "provisioner.mounts" . | fromYaml }}
{{- $tolerations := .Values.tolerations | default list }}
{{- if .Values.removeNodeNotReadyTaint }}
{{- $tolerations = append $tolerations (dict "key" .Values.provisionerNotReadyNodeTaintKey "operator" "Exists") }}
{{- end }}
{{- $securityContext := mergeOverwrite (pick .Values "privileged") (.Values.securityContext | default dict) }}
{{- $initContainers := .Values.initContainers | default list }}
{{- with $securityContext.runAsUser }}
{{- /* The kubelet creates the state directory for root, and fsGroup does not apply to a hostPath. */}}
{{- $chown := dict "name" "own-state" "image" $image "command" (list "chown" "-R" (toString (int64 .)) "/var/lib/holdfast-provisioner") }}
{{- $_ := set $chown "volumeMounts" (list (dict "name" "provisioner-state" "mountPath" "/var/lib/holdfast-provisioner")) }}
{{- $_ := set $chown "securityContext" (dict "runAsUser" 0 "readOnlyRootFilesystem" true "allowPrivilegeEscalation" false "capabilities" (dict "drop" (list "ALL") "add" (list "CHOWN" "DAC_OVERRIDE"))) }}
{{- $initContainers = append $initContainers (merge $chown (include "provisioner.fields" (pick $.Values "imagePullPolicy" "resources") | fromYaml)) }}
{{- end }}
{{- $writableRun := or $securityContext.readOnlyRootFilesystem $securityContext.runAsUser }}
{{- range .Values.additionalVolumeMounts }}{{ if eq (clean .mountPath) "/run" }}{{ $writableRun = false }}{{ end }}{{ end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "provisioner.selector" . | nindent 6 }}
  {{- include "provisioner.fields" (pick .Values "updateStrategy") | nindent 2 }}
  template:
    {{- /* No checksum of the ConfigMap: it is reloaded, and a restart would interrupt cleanings. */}}
    metadata:
      labels: {{- merge (include "provisioner.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- include "provisioner.fields" (dict "annotations" .Values.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "provisioner.serviceAccount" . }}
      nodeSelector: {{- merge (dict "kubernetes.io/os" "linux") (.Values.nodeSelector | default dict) | toYaml | nindent 8 }}
      {{- $pod := pick .Values "hostPID" "priorityClassName" "affinity" "imagePullSecrets" }}
      {{- $_ := set $pod "initContainers" $initContainers }}
      {{- include "provisioner.fields" (set $pod "tolerations" $tolerations) | nindent 6 }}
      containers:
        - name: provisioner
          image: {{ $image | quote }}
          args:
            - --state-dir=/var/lib/holdfast-provisioner
            {{- range .Values.additionalArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: MY_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: MY_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: HOLDFAST_HOST_STATE_DIR
              value: {{ printf "%s/%s" (.Values.stateDir | toString) $name | quote }}
            - name: JOB_CONTAINER_IMAGE
              value: {{ $image | quote }}
            - name: MY_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if .Values.directoryClasses }}
            - name: MY_POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            {{- end }}
            {{- with .Values.kubeConfigEnv }}
            - name: KUBECONFIG
              value: {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 8080}
          securityContext: {{- toYaml $securityContext | nindent 12 }}
          {{- include "provisioner.fields" (pick .Values "imagePullPolicy" "resources" "livenessProbe" "startupProbe") | nindent 10 }}
          {{- /* The default is not in values.yaml, because Helm would merge it into a probe of another type. */}}
          {{- $readiness := deepCopy (.Values.readinessProbe | default dict) }}
          {{- if not (pick $readiness "exec" "grpc" "httpGet" "tcpSocket") }}
          {{- $_ := set $readiness "tcpSocket" (dict "port" "metrics") }}
          {{- end }}
          readinessProbe: {{- toYaml $readiness | nindent 12 }}
          volumeMounts:
            - {name: provisioner-config, mountPath: /etc/provisioner/config, readOnly: true}
            - {name: provisioner-state, mountPath: /var/lib/holdfast-provisioner}
            - {name: provisioner-pods, mountPath: /var/lib/kubelet/pods, readOnly: true, mountPropagation: HostToContainer}
            - {name: provisioner-host-mounts, mountPath: /etc/provisioner/host-mountinfo, readOnly: true}
            {{- if $writableRun }}
            - {name: provisioner-run, mountPath: /run} # for the control socket
            {{- end }}
            {{- range $path, $volume := $mounts }}
            - name: {{ $volume.name | quote }}
              mountPath: {{ quote $path }}
              {{- if $volume.readOnly }}
              readOnly: true
              {{- end }}
              {{- if ne $path "/dev" }}
              mountPropagation: {{ $volume.propagation | default "HostToContainer" }}
              {{- end }}
            {{- end }}
            {{- with .Values.additionalVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: provisioner-config
          configMap:
            name: {{ $name }}-config
        - name: provisioner-state
          hostPath:
            path: {{ required "stateDir must name a directory of the host" .Values.stateDir }}/{{ $name }}
            type: DirectoryOrCreate
        - name: provisioner-pods
          hostPath:
            path: {{ required "kubeletPodsDir must name the kubelet's pods directory" .Values.kubeletPodsDir | quote }}
            type: DirectoryOrCreate
        - name: provisioner-host-mounts # shows when the host replaces the disk of a hostDir
          hostPath:
            path: /proc/1/mountinfo
        {{- if $writableRun }}
        - name: provisioner-run
          emptyDir: {}
        {{- end }}
        {{- range $mounts }}
        - name: {{ quote .name }}
          hostPath:
            path: {{ quote .hostDir }}
            type: DirectoryOrCreate
        {{- end }}
        {{- with .Values.additionalVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
