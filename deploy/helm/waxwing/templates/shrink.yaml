{{/*
Before the StatefulSet shrinks, a job removes the members and then deletes their volumes. The StatefulSet's own
whenScaled: Delete would also delete all records after `kubectl scale --replicas=0`.
*/}}
{{- $name := include "waxwing.name" . }}
{{- $now := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | int }}
{{- $replicas := int .Values.replicas }}
{{- if gt $now $replicas }}
{{- $keep := list }}{{ range until $replicas }}{{ $keep = append $keep (printf "%s-%d" $name .) }}{{ end }}
{{- $claims := list }}{{ range untilStep $replicas $now 1 }}{{ $claims = append $claims (printf "data-%s-%d" $name .) }}{{ end }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "delete") "resourceNames" $claims }}
{{- include "waxwing.account" (list . "-shrink" (list $rule) "pre-upgrade" -5) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "waxwing.hook" (list . "-shrink" "pre-upgrade" 0) | nindent 2 }}
spec:
  backoffLimit: 4
  template:
    metadata: {{- include "waxwing.podMetadata" (list . "waxwing.jobLabels") | nindent 6 }}
    spec:
      {{- include "waxwing.pod" . | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}-shrink
      initContainers:
        - name: members
          args: [cluster, remove, --yes, --all-but, {{ join "," $keep | quote }}]
          {{- include "waxwing.admin" . | nindent 10 }}
      containers:
        - name: volumes
          {{- include "waxwing.command" . | nindent 10 }}
          args: {{ concat (list "kubernetes" "delete-claims") $claims | toJson }}
      volumes: {{- include "waxwing.adminVolume" . | nindent 8 }}
{{- end }}
