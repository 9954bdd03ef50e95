{{- $name := include "waxwing.name" . }}
{{- $source := .Values.certificates.source }}
{{- $external := .Values.external }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "waxwing.metadata" (list . "" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "waxwing.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "waxwing.brokerLabels" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "waxwing.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ ternary .Values.replicas 0 (empty .Values.restore.secret) }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel # no node is ready without a majority
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "waxwing.brokerLabels" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {{- include "waxwing.claim" . | nindent 8 }}
  template:
    {{- $config := print (include "waxwing.config" .) .Values.archive.ca (.Values.serviceAccount.annotations | default "") }}
    metadata: {{- include "waxwing.podMetadata" (list . "waxwing.brokerLabels" (dict "checksum/config" (sha256sum $config))) | nindent 6 }}
    spec:
      {{- include "waxwing.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- if .Values.certificates.namespaces }}
      automountServiceAccountToken: true # for the keys of the API server; the account has no role
      {{- end }}
      affinity: {{ toJson .Values.affinity }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $when := dict "topology.kubernetes.io/zone" .Values.zones "kubernetes.io/hostname" "DoNotSchedule" }}
        - topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $when }}
          maxSkew: 1
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "waxwing.brokerLabels" $ | nindent 14 }}
        {{- end }}
      {{- if eq $source "waxwing" }}
      initContainers:
        - name: certificate # the key stays in the pod's memory, and the node renews it
          {{- include "waxwing.command" . | nindent 10 }}
          args:
            {{- range list "cert" "issue" "$(POD)" "--pki=/issuer" "--role=broker" "--output=/tls" "--force" }}
            - {{ . }}
            {{- end }}
            {{- range include "waxwing.hosts" (list . "$(POD)") | fromJsonArray }}
            - --dns={{ . }}
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          volumeMounts:
            - {name: issuer, mountPath: /issuer, readOnly: true}
            - {name: tls, mountPath: /tls}
      {{- end }}
      containers:
        - name: waxwing
          {{- include "waxwing.container" . | nindent 10 }}
          args: [serve, -c, /config/waxwing.yaml]
          resources: {{ toJson .Values.resources }}
          {{- include "waxwing.credentials" . | nindent 10 }}
          env:
            {{- include "waxwing.dataEnv" . | nindent 12 }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: WAXWING_NODE_ID, value: $(POD)}
            {{- /* Not in the ConfigMap, which pods of the previous release also read during an upgrade. */}}
            - {name: WAXWING_POLICY_RELOAD, value: "false"}
            {{- $zoneIsGiven := dig "node" "zone" "" .Values.config }}
            {{- range .Values.extraEnv }}
            {{- $zoneIsGiven = or $zoneIsGiven (eq .name "WAXWING_NODE_ZONE") }}
            {{- end }}
            {{- if not $zoneIsGiven }}
            - name: WAXWING_NODE_ZONE # from 1.35 on, Kubernetes copies this label from the machine
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            - {name: WAXWING_ADVERTISE_CLIENT, value: "$(POD).{{ include "waxwing.nodes" . }}:7420"}
            - {name: WAXWING_ADVERTISE_PEER, value: "$(POD).{{ include "waxwing.nodes" . }}:7421"}
            {{- if and .Values.kafka.enabled $external.enabled }}
            - {name: INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            {{- $port := ternary (printf "%d$(INDEX)" (div $external.nodePorts.kafka 10)) "9093" (eq $external.type "NodePort") }}
            - {name: WAXWING_ADVERTISE_KAFKA, value: "{{ replace "{pod}" "$(POD)" $external.host }}:{{ $port }}"}
            {{- end }}
            {{- if eq $source "spire" }}
            - {name: WAXWING_TLS_WORKLOAD_API, value: "{{ include "waxwing.spireSocket" . }}"}
            {{- else }}
            - {name: WAXWING_TLS_CERT, value: /tls/$(POD).crt}
            - {name: WAXWING_TLS_KEY, value: /tls/$(POD).key}
            - {name: WAXWING_TLS_CA, value: /tls/{{ ternary "roots" "$(POD)-ca" (eq $source "waxwing") }}.crt}
            {{- end }}
          ports:
            - {name: peer, containerPort: 7421}
            {{- range $port, $number := include "waxwing.ports" . | fromJson }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
          # The kubelet has no client certificate, so the probes are commands.
          readinessProbe:
            exec: {command: [/waxwing, healthcheck, -c, /config/waxwing.yaml, --page, /readyz]}
            periodSeconds: 3
            timeoutSeconds: 6
          livenessProbe:
            exec: {command: [/waxwing, healthcheck, -c, /config/waxwing.yaml]}
            periodSeconds: 20
            timeoutSeconds: 6
            failureThreshold: 6
          volumeMounts:
            {{- include "waxwing.dataMounts" . | nindent 12 }}
            - {name: tls, mountPath: /tls, readOnly: {{ ne $source "waxwing" }}}
            {{- if eq $source "waxwing" }}
            - {name: issuer, mountPath: /issuer, readOnly: true}
            {{- end }}
      volumes:
        {{- include "waxwing.dataVolumes" . | nindent 8 }}
        {{- if eq $source "waxwing" }}
        - {name: tls, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - name: issuer
          secret:
            secretName: {{ $name }}-issuer
            defaultMode: 288 # 0440
            items: # by name, so that a root.key in the Secret would stay outside
              {{- range list "roots.crt" "ca.crt" "ca.key" "ca.json" "issuer.pem" "passphrase" }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
        {{- else if eq $source "spire" }}
        - name: tls
          {{ include "waxwing.spireVolume" . }}
        {{- else }}
        - name: tls # the pods of a StatefulSet cannot have different Secrets
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- range until 7 }}
              {{- $pod := printf "%s-%d" $name . }}
              - secret:
                  name: {{ $pod }}-tls
                  optional: {{ ge . 3 }}
                  items:
                    - {key: tls.crt, path: {{ $pod }}.crt}
                    - {key: tls.key, path: {{ $pod }}.key}
                    - {key: ca.crt, path: {{ $pod }}-ca.crt}
              {{- end }}
        {{- end }}
