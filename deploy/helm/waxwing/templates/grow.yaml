{{/*
A node that was removed does not join by itself, so a job joins the new pods before the StatefulSet grows. The earlier
value of replicas comes from the ConfigMap: after `kubectl scale`, the cluster may lack the majority for a join.
*/}}
{{- $name := include "waxwing.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $config := dig "data" "waxwing.yaml" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) | fromYaml }}
{{- $before := dig "cluster" "bootstrap_expect" $replicas $config | int }}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | int }}
{{- if and (lt $before $replicas) (ge $running $before) }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "waxwing.hook" (list . "-grow" "pre-upgrade" 0) | nindent 2 }}
spec:
  backoffLimit: 4
  template:
    metadata: {{- include "waxwing.podMetadata" (list . "waxwing.jobLabels") | nindent 6 }}
    spec:
      {{- include "waxwing.pod" . | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        {{- range untilStep $before $replicas 1 }}
        {{- $pod := printf "%s-%d" $name . }}
        - name: join-{{ . }}
          args: [cluster, join, "{{ $pod }}@{{ $pod }}.{{ include "waxwing.nodes" $ }}:7421"]
          {{- include "waxwing.admin" $ | nindent 10 }}
        {{- end }}
      volumes: {{- include "waxwing.adminVolume" . | nindent 8 }}
{{- end }}
