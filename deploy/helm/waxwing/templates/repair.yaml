{{- with .Values.repair.pod }}
{{- $_ := required "set repair.args, such as {cluster,recover,--dry-run}" (join "" $.Values.repair.args) }}
apiVersion: batch/v1
kind: Job
metadata: # for `helm template`; as a test hook, no install or upgrade runs it
  {{- include "waxwing.hook" (list $ "-repair" "test" 0) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "waxwing.podMetadata" (list $ "waxwing.labels") | nindent 6 }}
    spec:
      {{- include "waxwing.pod" $ | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ include "waxwing.name" $ }}
      automountServiceAccountToken: false
      containers:
        - name: repair
          {{- include "waxwing.container" $ | nindent 10 }}
          args: {{ append $.Values.repair.args "--data-dir=/data/node" | toJson }}
          resources: {{ toJson $.Values.resources }}
          {{- include "waxwing.credentials" $ | nindent 10 }}
          env:
            {{- include "waxwing.dataEnv" $ | nindent 12 }}
            {{- include "waxwing.keysEnv" $ | nindent 12 }}
          volumeMounts:
            {{- include "waxwing.dataMounts" $ | nindent 12 }}
            {{- if $.Values.repair.secret }}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- end }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ . }}}}
        {{- include "waxwing.dataVolumes" $ | nindent 8 }}
        {{- with $.Values.repair.secret }}
        - {name: secret, secret: {secretName: {{ quote . }}, defaultMode: 288}} # 0440
        {{- end }}
{{- end }}
