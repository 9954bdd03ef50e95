{{- $name := include "waxwing.name" . }}
{{- $ports := include "waxwing.ports" . | fromJson }}
apiVersion: v1
kind: Service
metadata: {{- include "waxwing.metadata" (list . "" .Values.service.annotations) | nindent 2 }}
spec:
  selector: {{- include "waxwing.brokerLabels" . | nindent 4 }}
  ports:
    {{- range $port, $number := $ports }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "waxwing.metadata" (list . "-nodes" dict (dict "app.kubernetes.io/component" "broker")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other to become ready
  selector: {{- include "waxwing.brokerLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 7421}
    - {name: https, port: 7422}
{{- with $external := .Values.external }}{{ if .enabled }}
{{- if and (eq .type "LoadBalancer") (not (contains "{pod}" .host)) }}
{{- fail "each node has a load balancer of its own, so external.host needs {pod}, as in {pod}.mq.example.org" }}
{{- end }}
{{- range $index := until (int $.Values.replicas) }}
{{- $pod := printf "%s-%d" $name $index }}
---
apiVersion: v1
kind: Service
{{- $annotations := toJson $external.annotations | replace "{pod}" $pod | fromJson }}
metadata: {{- include "waxwing.metadata" (list $ (printf "-%d" $index) $annotations) | nindent 2 }}
spec:
  type: {{ $external.type }}
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports:
    {{- range $port, $number := $ports }}
    - name: {{ $port }}
      port: {{ $number }}
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add (get $external.nodePorts $port) $index }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}{{ end }}
{{- if .Values.networkPolicy.enabled }}
{{- $brokers := dict "podSelector" (dict "matchLabels" (include "waxwing.brokerLabels" . | fromYaml)) }}
{{- $jobs := dict "podSelector" (dict "matchLabels" (include "waxwing.jobLabels" . | fromYaml)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "waxwing.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: {{ toJson $brokers.podSelector }}
  policyTypes: [Ingress, Egress]
  ingress:
    - {from: [{{ toJson $brokers }}], ports: [{port: 7421}]}
    - ports:
        {{- range $ports }}
        - port: {{ . }}
        {{- end }}
      {{- with .Values.networkPolicy.from }}
      {{- $peers := append . $jobs }}
      {{- range $.Values.certificates.namespaces }}
      {{- $peers = append $peers (dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" .))) }}
      {{- end }}
      from: {{ toJson $peers }}
      {{- end }}
  egress:
    - {to: [{{ toJson $brokers }}], ports: [{port: 7421}]}
    - ports: [{port: 53, protocol: UDP}, {port: 53}]
    {{- if .Values.certificates.namespaces }}
    - ports: [{port: 443}, {port: 6443}] # the API server has the keys of tokens; no selector can name it
    {{- end }}
    {{- range .Values.networkPolicy.egress }}
    - {{ toJson . }}
    {{- end }}
    {{- /* With --reuse-values, the values of an earlier release lack defaultEgress. */}}
    {{- if and (dig "defaultEgress" true .Values.networkPolicy) (or .Values.archive.url .Values.encryption.keyCommand) }}
    {{- $endpoint := regexFind "endpoint=[^&]*" .Values.archive.url | replace "%3A" ":" }}
    {{- $port := regexFind ":[0-9]+/?$" $endpoint | trimAll ":/" | default (ternary 80 443 (contains "http:" $endpoint)) }}
    - ports: [{{ range list 443 (int $port) | uniq }}{port: {{ . }}}, {{ end }}]
    {{- if not .Values.archive.secret }}
    - to: # the role of the machine or pod
        {{- range list "169.254.169.254/32" "169.254.170.23/32" "fd00:ec2::254/128" "fd00:ec2::23/128" }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      ports: [{port: 80}]
    {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
{{- $secret := print $name "-client-prometheus" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "waxwing.metadata" (list . "" dict .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "waxwing.brokerLabels" . | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings: # The alerts need a job for each cluster, with "waxwing" in its name.
        - {targetLabel: job, replacement: {{ ternary $name (print $name "-waxwing") (contains "waxwing" $name) | quote }}}
      tlsConfig:
        serverName: {{ include "waxwing.service" . }}
        ca: {secret: {name: {{ $secret }}, key: ca.crt}}
        cert: {secret: {name: {{ $secret }}, key: tls.crt}}
        keySecret: {name: {{ $secret }}, key: tls.key}
{{- end }}
