{{/* As a dependency with an alias, .Chart.Name is that alias. So one release can have several clusters. */}}
{{- define "waxwing.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-" .Chart.Name) (contains .Chart.Name .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 39 | trimSuffix "-" -}}
{{- end }}

{{- define "waxwing.labels" -}}
app.kubernetes.io/name: waxwing
app.kubernetes.io/instance: {{ ternary .Release.Name (include "waxwing.name" .) (eq .Chart.Name "waxwing") | quote }}
{{- end }}

{{- define "waxwing.brokerLabels" -}}
{{ include "waxwing.labels" . }}
app.kubernetes.io/component: broker
{{- end }}

{{- define "waxwing.jobLabels" -}}
{{ include "waxwing.labels" . }}
app.kubernetes.io/component: job
{{- end }}

{{/* (list $ SUFFIX [ANNOTATIONS [LABELS]]): the metadata of an object. The last two are dicts. */}}
{{- define "waxwing.metadata" -}}
{{- $ := first . }}{{ $given := concat . (list dict dict) -}}
{{- $labels := dict "app.kubernetes.io/version" (trunc 63 $.Chart.AppVersion) "app.kubernetes.io/managed-by" $.Release.Service -}}
name: {{ include "waxwing.name" $ }}{{ index . 1 }}
namespace: {{ $.Release.Namespace }}
labels: {{ merge (include "waxwing.labels" $ | fromYaml) $labels (index $given 3) $.Values.commonLabels | toJson }}
annotations: {{ merge dict (index $given 2) $.Values.commonAnnotations | toJson }}
{{- end }}

{{/* (list $ SUFFIX EVENTS WEIGHT): the metadata of a hook. */}}
{{- define "waxwing.hook" -}}
{{- $annotations := dict "helm.sh/hook" (index . 2) "helm.sh/hook-weight" (toString (last .))
      "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{ include "waxwing.metadata" (list (first .) (index . 1) $annotations) }}
{{- end }}

{{/* What the jobs of hooks have in common. Without Helm nothing deletes them, and a job cannot be changed. */}}
{{- define "waxwing.hookJob" }}ttlSecondsAfterFinished: 300{{ end }}

{{/* (list $ LABELS [ANNOTATIONS]): the metadata of a pod. LABELS names a template. */}}
{{- define "waxwing.podMetadata" -}}
{{- $ := first . -}}
labels: {{ merge (include (index . 1) $ | fromYaml) $.Values.podLabels $.Values.commonLabels | toJson }}
annotations: {{ merge dict (index (append . dict) 2) $.Values.podAnnotations $.Values.commonAnnotations | toJson }}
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

{{/* The rule of the policy for the pods in certificates.namespaces. No other release has this audience. */}}
{{- define "waxwing.oidcRule" -}}
issuer: kubernetes
audience: {{ include "waxwing.service" . }}
claims: {namespace: {{ toJson .Values.certificates.namespaces }}}
identity: "spiffe://{{ .Values.trustDomain }}/ns/{namespace}/sa/{name}"
{{- end }}

{{/* The ConfigMap with the roots in each of those namespaces. The job that writes it knows this name, too. */}}
{{- define "waxwing.roots" }}{{ include "waxwing.name" . }}.{{ .Release.Namespace }}-roots{{ end }}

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
envFrom:
  {{- with .Values.archive.secret }}
  - secretRef: {name: {{ quote . }}}
  {{- end }}
  {{- include "waxwing.items" .Values.extraEnvFrom | indent 2 }}
{{- end }}
{{- define "waxwing.dataEnv" -}}
{{- if .Values.archive.ca }}- {name: SSL_CERT_FILE, value: /config/archive-ca.crt}{{ end }}
{{- range .Values.extraEnv }}
{{- if and (regexMatch "^WAXWING_(NODE|CLUSTER_(JOIN|BOOTSTRAP))" .name) (ne .name "WAXWING_NODE_ZONE") }}
{{- fail (printf "the chart sets %s; remove it from extraEnv" .name) }}
{{- end }}{{ end }}
{{- include "waxwing.items" .Values.extraEnv }}
{{- end }}
{{- define "waxwing.dataMounts" -}}
- {name: data, mountPath: /data}
- {name: config, mountPath: /config, readOnly: true}
{{- if .Values.encryption.secret }}
- {name: keys, mountPath: /keys, readOnly: true} # with a subPath, it would not get new keys
{{- end }}
{{- include "waxwing.items" .Values.extraVolumeMounts }}
{{- end }}
{{- define "waxwing.dataVolumes" -}}
- {name: config, configMap: {name: {{ include "waxwing.name" . }}}}
{{- with .Values.encryption.secret }}
- {name: keys, secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: keys, path: keys}]}} # 0440
{{- end }}
{{- include "waxwing.items" .Values.extraVolumes }}
{{- end }}
{{- define "waxwing.items" }}{{ range . }}
- {{ toJson . }}
{{- end }}{{ end }}

{{/* The variables with which a command for a stopped node finds the keys of its volume. */}}
{{- define "waxwing.keysEnv" -}}
{{- if .Values.encryption.secret }}- {name: WAXWING_ENCRYPTION_KEY_FILE, value: /keys/keys}{{ end }}
{{- with .Values.encryption.keyCommand }}- {name: WAXWING_ENCRYPTION_KEY_COMMAND, value: {{ join "," . | quote }}}{{ end }}
{{- end }}

{{/* What each node's claim asks for. */}}
{{- define "waxwing.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- with .Values.storage.className }}
storageClassName: {{ . }}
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

{{/* (list $ SUFFIX RULES [EVENTS WEIGHT]): a service account with a role. With events, these are hooks. */}}
{{- define "waxwing.account" -}}
{{- $metadata := include (ternary "waxwing.hook" "waxwing.metadata" (gt (len .) 3)) (concat (slice . 0 2) (rest (rest (rest .)))) | nindent 2 -}}
{{- $name := print (include "waxwing.name" (first .)) (index . 1) }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules: {{ toJson (index . 2) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ (first .).Release.Namespace }}}]
{{- end }}
