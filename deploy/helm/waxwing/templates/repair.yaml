{{- with .Values.repair.pod }}
{{- $_ := required "set repair.args, such as {cluster,recover,--dry-run}" (join "" $.Values.repair.args) }}
apiVersion: batch/v1
kind: Job
metadata: # for `helm template`; as a test hook, no install or upgrade runs it
  {{- include "waxwing.metadata" (list $ "-repair") | nindent 2 }}
  {{- include "waxwing.hook" (list "test" 0) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "waxwing.pod" $ | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: repair
          {{- include "waxwing.container" $ | nindent 10 }}
          args: {{ append $.Values.repair.args "--data-dir=/data/node" | toJson }}
          resources: {{ toJson $.Values.resources }}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data-{{ . }}}}]
{{- end }}
