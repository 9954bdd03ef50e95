{{- define "waxwing.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-waxwing") (contains "waxwing" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 39 | trimSuffix "-" -}}
{{- end }}

{{- define "waxwing.labels" -}}
app.kubernetes.io/name: waxwing
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "waxwing.brokerLabels" -}}
{{ include "waxwing.labels" . }}
app.kubernetes.io/component: broker
{{- end }}

{{- define "waxwing.jobLabels" -}}
{{ include "waxwing.labels" . }}
app.kubernetes.io/component: job
{{- end }}

{{/* (list $ SUFFIX): the name, namespace and labels of an object. */}}
{{- define "waxwing.metadata" -}}
{{- $ := first . -}}
name: {{ include "waxwing.name" $ }}{{ last . }}
namespace: {{ $.Release.Namespace }}
labels:
  {{- include "waxwing.labels" $ | nindent 2 }}
  app.kubernetes.io/version: {{ $.Chart.AppVersion | trunc 63 | quote }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
{{- end }}

{{/* (list EVENTS WEIGHT): the annotations of a hook. */}}
{{- define "waxwing.hook" -}}
annotations:
  helm.sh/hook: {{ first . }}
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* The address of the Service, and the domain below which each pod has its name. */}}
{{- define "waxwing.service" }}{{ include "waxwing.name" . }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "waxwing.nodes" -}}
{{ include "waxwing.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* (list $ POD): the host names in the certificate of a node, as JSON. */}}
{{- define "waxwing.hosts" -}}
{{- $ := first . }}{{ $service := include "waxwing.service" $ -}}
{{- $hosts := list (print (last .) "." (include "waxwing.nodes" $)) (print $service "." $.Values.clusterDomain) $service
      (trimSuffix ".svc" $service) (include "waxwing.name" $) "localhost" -}}
{{- if $.Values.external.enabled -}}
{{- $host := required "set external.host, such as {pod}.mq.example.org" $.Values.external.host -}}
{{- $hosts = append $hosts (replace "{pod}" (last .) $host) -}}
{{- end -}}
{{- toJson $hosts -}}
{{- end }}

{{/* The clients that get a certificate, as JSON. */}}
{{- define "waxwing.clients" -}}
{{- $own := list "admin" (ternary "prometheus" "admin" .Values.serviceMonitor.enabled) -}}
{{- concat $own .Values.certificates.clients | uniq | toJson -}}
{{- end }}

{{/* The ports for clients by name, as JSON. */}}
{{- define "waxwing.ports" -}}
{{- merge (dict "client" 7420 "https" 7422) (ternary (dict "kafka" 9093) dict .Values.kafka.enabled) | toJson -}}
{{- end }}

{{/* What all pods have in common. */}}
{{- define "waxwing.pod" -}}
enableServiceLinks: false # they would be variables that begin with WAXWING_
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
  - name: {{ . }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "waxwing.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* A container that runs one short command. */}}
{{- define "waxwing.command" -}}
{{ include "waxwing.container" . }}
resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
{{- end }}

{{/* What a container needs that opens a data folder or the bucket: variables, mounts and volumes. */}}
{{- define "waxwing.credentials" -}}
envFrom: [{{ with .Values.archive.secret }}{secretRef: {name: {{ quote . }}}}{{ end }}]
{{- end }}
{{- define "waxwing.dataEnv" -}}
{{- if .Values.archive.ca }}- {name: SSL_CERT_FILE, value: /config/archive-ca.crt}{{ end }}
{{- end }}
{{- define "waxwing.dataMounts" -}}
- {name: data, mountPath: /data}
- {name: config, mountPath: /config, readOnly: true}
{{- if .Values.encryption.secret }}
- {name: keys, mountPath: /keys, readOnly: true} # with a subPath, it would not get new keys
{{- end }}
{{- end }}
{{- define "waxwing.dataVolumes" -}}
- {name: config, configMap: {name: {{ include "waxwing.name" . }}}}
{{- with .Values.encryption.secret }}
- {name: keys, secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: keys, path: keys}]}} # 0440
{{- end }}
{{- end }}

{{- define "waxwing.spireVolume" }}csi: {driver: csi.spiffe.io, readOnly: true}{{ end }}
{{- define "waxwing.spireSocket" }}unix:///tls/{{ .Values.certificates.spireSocket }}{{ end }}

{{/* A command that calls the cluster as admin, and its volume. */}}
{{- define "waxwing.admin" -}}
{{ include "waxwing.command" . }}
env:
  - {name: WAXWING_SERVER, value: "{{ include "waxwing.service" . }}:7420"}
  - {name: WAXWING_TIMEOUT, value: 2m}
  {{- if eq .Values.certificates.source "spire" }}
  - {name: WAXWING_WORKLOAD_API, value: "{{ include "waxwing.spireSocket" . }}"}
  {{- else }}
  - {name: WAXWING_CERT, value: /tls/tls.crt}
  - {name: WAXWING_KEY, value: /tls/tls.key}
  - {name: WAXWING_CA, value: /tls/ca.crt}
  {{- end }}
volumeMounts:
  - {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- define "waxwing.adminVolume" -}}
- name: tls
  {{- if eq .Values.certificates.source "spire" }}
  {{ include "waxwing.spireVolume" . }}
  {{- else }}
  secret: {secretName: {{ include "waxwing.name" . }}-client-admin, defaultMode: 288} # 0440
  {{- end }}
{{- end }}

{{/* (list $ SUFFIX HOOK RULES): a service account with a role. HOOK is its annotations, or "". */}}
{{- define "waxwing.account" -}}
{{- $metadata := print (include "waxwing.metadata" (slice . 0 2)) "\n" (index . 2) | nindent 2 -}}
{{- $name := print (include "waxwing.name" (first .)) (index . 1) }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules: {{ toJson (last .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ (first .).Release.Namespace }}}]
{{- end }}
