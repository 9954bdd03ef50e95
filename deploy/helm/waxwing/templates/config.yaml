{{/* The settings that the chart depends on. cluster.join has all nodes, so that some empty ones never begin a cluster. */}}
{{- define "waxwing.settings" -}}
node: {data_dir: /data/node}
trust_domain: {{ .Values.trustDomain }}
listen: {client: ":7420", peer: ":7421", https: ":7422"{{ if .Values.kafka.enabled }}, kafka: ":9093"{{ end }}}
policy: {file: /config/policy.yaml}
cluster:
  bootstrap_expect: {{ .Values.replicas }}
  join:
    {{- range until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" (include "waxwing.name" $) . }}
    - {{ $pod }}@{{ $pod }}.{{ include "waxwing.nodes" $ }}:7421
    {{- end }}
{{- if eq .Values.certificates.source "waxwing" }}
issuer: {file: /issuer/issuer.pem, passphrase_file: /issuer/passphrase}
{{- end }}
{{- with .Values.encryption }}
{{- if and .secret .keyCommand }}{{ fail "set encryption.secret or encryption.keyCommand, not both" }}
{{- else if .secret }}
encryption: {key_file: /keys/keys}
{{- else if .keyCommand }}
encryption: {key_command: {{ toJson .keyCommand }}}
{{- end }}
{{- end }}
{{- with .Values.archive }}
{{- if or .url .recipients .keep .secret .ca }}
{{- $_ := required "set archive.recipients, such as {age1...}" (join "" .recipients) }}
archive:
  url: {{ required "set archive.url, such as s3://bucket/prefix" .url | quote }}
  recipients: {{ toJson .recipients }}
  {{- with .keep }}
  keep: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "waxwing.config" -}}
{{- $own := include "waxwing.settings" . | fromYaml -}}
{{- $given := deepCopy .Values.config -}}
{{- $variables := fromYaml "{node: {id: 0}, advertise: 0, tls: {cert: 0, key: 0, ca: 0, workload_api: 0}}" -}}
{{- $_ := merge $variables (fromYaml "{encryption: {key_file: 1, key_command: 1}, archive: {url: 1}}") -}}
{{- range $section, $keys := mergeOverwrite $variables (deepCopy $own) }}{{ range $key, $_ := ternary $keys (dict "" 0) (kindIs "map" $keys) -}}
{{- if and (hasKey $given $section) (or (not $key) (hasKey (get $given $section) $key)) -}}
{{- fail (printf "the chart sets config.%s; remove it from your values" (trimSuffix "." (print $section "." $key))) -}}
{{- end }}{{ end }}{{ end -}}
{{- $defaults := dict "cluster" (dict "replace_lost_nodes" true "accept_new_nodes" true) -}}
{{- mergeOverwrite $defaults $given $own | toYaml -}}
{{- end }}

{{- define "waxwing.bindings" -}}
- identity: spiffe://{{ .Values.trustDomain }}/client/admin
  allow:
    - {verbs: [publish, subscribe, consume, manage, describe], topics: [">"], groups: [">"]}
    - {verbs: [observe, admin, backup]}
    - {verbs: [issue], identities: ["spiffe://{{ .Values.trustDomain }}/client/*"]}
- identity: spiffe://{{ .Values.trustDomain }}/client/prometheus
  allow:
    - {verbs: [observe]}
{{- end }}

{{- $policy := deepCopy .Values.policy }}
{{- $_ := set $policy "bindings" (concat (include "waxwing.bindings" . | fromYamlArray) ($policy.bindings | default list)) }}
{{- /* Without a policy in the values, upgrades apply none. A rule would then outlive its namespace in the list. */}}
{{- if and .Values.certificates.namespaces .Values.policy }}
{{- $_ := set $policy "oidc" (append ($policy.oidc | default list) (include "waxwing.oidcRule" . | fromYaml)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "waxwing.metadata" (list . "") | nindent 2 }}
data:
  waxwing.yaml: | {{- include "waxwing.config" . | nindent 4 }}
  policy.yaml: | {{- toYaml $policy | nindent 4 }}
  {{- with .Values.archive.ca }}
  archive-ca.crt: {{ quote . }}
  {{- end }}
{{- if and .Values.policy (not .Values.restore.secret) }}
---
apiVersion: batch/v1
kind: Job
metadata: # brokers read the file only at the first start
  {{- include "waxwing.hook" (list . "-policy" "post-upgrade,post-rollback" 0) | nindent 2 }}
spec:
  backoffLimit: 4
  {{ include "waxwing.hookJob" . }}
  template:
    {{- /* Without Helm, the checksum makes a new policy fail, and not be ignored, while the last job exists. */}}
    metadata: {{- include "waxwing.podMetadata" (list . "waxwing.jobLabels" (dict "checksum/policy" (toJson $policy | sha256sum))) | nindent 6 }}
    spec:
      {{- include "waxwing.pod" . | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: apply
          args: [policy, apply, -f, /config/policy.yaml]
          {{- include "waxwing.admin" . | nindent 10 }}
            - {name: config, mountPath: /config}
      volumes:
        {{- include "waxwing.adminVolume" . | nindent 8 }}
        - {name: config, configMap: {name: {{ include "waxwing.name" . }}}}
{{- end }}
