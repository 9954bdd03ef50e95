{{/* Whether the cluster is being installed. For a dependency that can happen in an upgrade of the release. */}}
{{- define "waxwing.isNew" -}}
{{ or .Release.IsInstall (empty (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "waxwing.name" .))) }}
{{- end }}

{{/* (list $ ACCOUNT): the job that creates and renews the Secrets of Waxwing's own CA. */}}
{{- define "waxwing.certificatesJob" -}}
{{- $ := first . -}}
backoffLimit: 4
template:
  metadata: {{- include "waxwing.podMetadata" (list $ "waxwing.labels") | nindent 4 }}
  spec:
    {{- include "waxwing.pod" $ | nindent 4 }}
    restartPolicy: Never
    serviceAccountName: {{ include "waxwing.name" $ }}{{ last . }}
    containers:
      - name: certificates
        {{- include "waxwing.command" $ | nindent 8 }}
        {{- $isSetup := eq (last .) "-setup" }}
        {{- $create := printf "--create=%t" (and $isSetup (include "waxwing.isNew" $ | eq "true")) }}
        {{- $hosts := $.Values.certificates.hosts }}
        {{- range include "waxwing.hosts" (list $ "*") | fromJsonArray }}
        {{- $hosts = append $hosts (regexReplaceAll `^.*\*[^.]*` . "*") }}{{/* only a whole domain can be permitted */}}
        {{- end }}
        {{- $permit := print "--hosts=" (join "," $hosts) }}
        {{- $command := list "kubernetes" "certificates" $create $permit (include "waxwing.name" $) $.Values.trustDomain }}
        {{- with $.Values.certificates.namespaces }}
        {{- $command = append $command (print "--namespaces=" (join "," .)) }}
        {{- $command = append $command (printf "--warn-of-namespaces=%t" $isSetup) }}
        {{- end }}
        args: {{ concat $command (include "waxwing.clients" $ | fromJsonArray) | toJson }}
        volumeMounts: [{name: tmp, mountPath: /tmp}]
    volumes: [{name: tmp, emptyDir: {medium: Memory, sizeLimit: 1Mi}}]
{{- end }}

{{/* (list $ ACCOUNT [EVENTS WEIGHT]): lets the account of that job write the roots into each listed namespace. */}}
{{- define "waxwing.rootsRoles" -}}
{{- $ := first . }}{{ $account := print (include "waxwing.name" $) (index . 1) }}
{{- $name := print (include "waxwing.roots" $) (index . 1) }}
{{- $own := include (ternary "waxwing.hook" "waxwing.metadata" (gt (len .) 2)) . | fromYaml }}
{{- range $.Values.certificates.namespaces }}
{{- $metadata := merge (dict "name" $name "namespace" .) $own | toJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ $metadata }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "waxwing.roots" $ }}], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- end }}

{{- $name := include "waxwing.name" . }}
{{- $given := .Values.certificates }}
{{- $clients := include "waxwing.clients" . | fromJsonArray }}
{{- $spiffe := print "spiffe://" .Values.trustDomain }}
{{- if and $given.clients (has $given.source (list "spire" "secrets")) }}
{{- fail "certificates.clients needs certificates.source waxwing or cert-manager" }}
{{- end }}
{{- if and $given.namespaces (ne $given.source "waxwing") }}
{{- fail "certificates.namespaces needs certificates.source waxwing, because the nodes must issue the certificates" }}
{{- end }}
{{- if ne (empty $given.issuerRef) (ne $given.source "cert-manager") }}
{{- fail "set both certificates.source=cert-manager and certificates.issuerRef, or neither" }}
{{- end }}

{{- if eq $given.source "waxwing" }}
{{- $secrets := list }}
{{- range $clients }}{{ $secrets = append $secrets (print $name "-client-" .) }}{{ end }}
{{- $issuer := print $name "-issuer" }}
{{- $write := dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "get" "create" "patch") }}
{{- $renew := merge (dict "resourceNames" $secrets) $write }}
{{- $read := merge (dict "resourceNames" (list $issuer) "verbs" (list "get")) $write }}
{{- /* Only this account can read the root, and only during the first install. */}}
{{- $create := merge (dict "resourceNames" (list $issuer (print $name "-root"))) $write }}
{{- $setup := list (ternary $create $read (include "waxwing.isNew" . | eq "true")) $renew }}
{{- include "waxwing.account" (list . "-setup" $setup "pre-install,pre-upgrade" -20) }}
{{- include "waxwing.rootsRoles" (list . "-setup" "pre-install,pre-upgrade" -20) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "waxwing.hook" (list . "-setup" "pre-install,pre-upgrade" -10) | nindent 2 }}
spec: {{- include "waxwing.certificatesJob" (list . "-setup") | nindent 2 }}
  {{ include "waxwing.hookJob" . }}
{{- include "waxwing.account" (list . "-renew" (list $read $renew)) }}
{{- include "waxwing.rootsRoles" (list . "-renew") }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "waxwing.metadata" (list . "-renew") | nindent 2 }}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec: {{- include "waxwing.certificatesJob" (list . "-renew") | nindent 6 }}

{{- else if eq $given.source "cert-manager" }}
{{- $specs := dict }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
{{- $_ := set $specs (printf "-%d-tls" .) (dict "uris" (list (print $spiffe "/broker/" $pod)) "commonName" $pod
      "dnsNames" (include "waxwing.hosts" (list $ $pod) | fromJsonArray)
      "usages" (list "digital signature" "client auth" "server auth")) }}
{{- end }}
{{- range $clients }}
{{- $_ := set $specs (print "-client-" .) (dict "uris" (list (print $spiffe "/client/" .)) "commonName" .
      "usages" (list "digital signature" "client auth")) }}
{{- end }}
{{- range $suffix, $spec := $specs }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "waxwing.metadata" (list $ $suffix) | nindent 2 }}
spec:
  secretName: {{ $name }}{{ $suffix }}
  issuerRef: {{ toJson $given.issuerRef }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  {{- toYaml $spec | nindent 2 }}
{{- end }}

{{- else if eq $given.source "spire" }}
{{- range $component, $path := dict "broker" "/broker/{{ .PodMeta.Name }}" "job" "/client/admin" }}
---
apiVersion: spire.spiffe.io/v1alpha1
kind: ClusterSPIFFEID
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}-{{ $component }}
  labels: {{ merge (include "waxwing.labels" $ | fromYaml) $.Values.commonLabels | toJson }}
  annotations: {{ toJson $.Values.commonAnnotations }}
spec:
  {{- with $given.spireClassName }}
  className: {{ . }}
  {{- end }}
  spiffeIDTemplate: {{ print $spiffe $path | quote }}
  namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ $.Release.Namespace }}}}
  podSelector:
    matchLabels: {{- include (printf "waxwing.%sLabels" $component) $ | nindent 6 }}
  {{- if eq $component "broker" }}
  dnsNameTemplates: {{ include "waxwing.hosts" (list $ "{{ .PodMeta.Name }}") }}
  {{- end }}
{{- end }}
{{- end }}
