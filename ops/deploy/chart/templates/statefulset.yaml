{{- $name := include "weir.name" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if ne (toString $.Values.tls.enabled) (dig "metadata" "annotations" "weir/tls" "" .) }}
{{- fail "a rolling update cannot change tls.enabled: uninstall, which keeps the data, and install again" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  annotations:
    weir/tls: {{ .Values.tls.enabled | quote }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}-nodes
  # No pod is ready without a majority, so they must start together. Updates still go one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "weir.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "weir.pod" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        {{- range $key, $policy := dict "kubernetes.io/hostname" .Values.spread.machines "topology.kubernetes.io/zone" .Values.spread.zones }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $policy }}
          {{- if and (eq $key "kubernetes.io/hostname") (eq $policy "DoNotSchedule") }}
          # With fewer machines than this, each gets at most maxSkew pods. Using `nodes` would restart all pods on scaling.
          minDomains: 1000000
          {{- end }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "weir.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: weir
          args: [start]
          env:
            {{- include "weir.environment" . | nindent 12 }}
          ports:
            - {name: plain, containerPort: 6379}
            - {name: client, containerPort: 7001}
            - {name: peer, containerPort: 17001}
            - {name: admin, containerPort: 27001}
          # Allows an hour for reading a large log.
          startupProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 1
            failureThreshold: 3600
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          # An election is over before the third failure.
          readinessProbe:
            httpGet: {path: /readyz/node, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # The Service needs a moment to stop sending new connections.
          lifecycle:
            preStop: {sleep: {seconds: 3}}
          {{- end }}
          resources:
            requests: {cpu: {{ .Values.cpu | quote }}, memory: {{ .Values.memory }}}
            limits: {memory: {{ .Values.memory }}}
          {{- include "weir.container" . | nindent 10 }}
            - {name: data, mountPath: /var/lib/weir}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size | quote }}}
