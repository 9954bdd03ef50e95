{{/*
While restore.secret is set, no broker runs, and a job fills the volume of the first node. The job refuses if that volume
has data or another node has a volume. Later the other nodes start empty, so they can only join the restored one.
*/}}
{{- if .Values.restore.secret }}
{{- $name := include "waxwing.name" . }}
{{- $url := required "set archive.url, or restore.url if the new cluster has no archive" (.Values.restore.url | default .Values.archive.url) }}
{{- $others := list }}{{ range untilStep 1 7 1 }}{{ $others = append $others (printf "data-%s-%d" $name .) }}{{ end }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "get") "resourceNames" $others }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $claim := include "waxwing.metadata" (list . "" $keep (include "waxwing.brokerLabels" . | fromYaml)) | fromYaml }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{ set $claim "name" (printf "data-%s-0" $name) | toJson }}
spec: {{- include "waxwing.claim" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "waxwing.metadata" (list . "-restore") | nindent 2 }}
rules: [{{ toJson $rule }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "waxwing.metadata" (list . "-restore") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-restore}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "waxwing.metadata" (list . "-restore") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "waxwing.podMetadata" (list . "waxwing.labels") | nindent 6 }}
    spec:
      {{- include "waxwing.pod" . | nindent 6 }}
      affinity: {{ toJson .Values.affinity }} # the volume may be bound to the machine of this pod
      restartPolicy: Never
      serviceAccountName: {{ $name }} # it may have the role for the bucket
      automountServiceAccountToken: true
      initContainers:
        - name: check
          {{- include "waxwing.command" . | nindent 10 }}
          args: {{ concat (list "kubernetes" "no-claims") $others | toJson }}
      containers:
        - name: restore
          {{- include "waxwing.container" . | nindent 10 }}
          {{- $command := list "archive" "restore" $url "--config=/config/waxwing.yaml" "--data-dir=/data/node"
                (printf "--node-id=%s-0" $name) "--decrypt-key=/secret/archive.key" }}
          args: {{ concat $command .Values.restore.args | toJson }}
          resources: {{ toJson .Values.resources }}
          {{- include "waxwing.credentials" . | nindent 10 }}
          env:
            {{- include "waxwing.dataEnv" . | nindent 12 }}
            - {name: WAXWING_NODE_ID, value: {{ $name }}-0}
            - {name: WAXWING_TLS_CA, value: /secret/ca.crt}
            - {name: WAXWING_TLS_CERT, value: unused} # the configuration is not valid without these
            - {name: WAXWING_TLS_KEY, value: unused}
          volumeMounts:
            {{- include "waxwing.dataMounts" . | nindent 12 }}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
        {{- include "waxwing.dataVolumes" . | nindent 8 }}
        - {name: secret, secret: {secretName: {{ quote .Values.restore.secret }}, defaultMode: 288}} # 0440
{{- else if or .Values.restore.url .Values.restore.args }}
{{- fail "set restore.secret to restore; after the restore, remove all values of restore" }}
{{- end }}
