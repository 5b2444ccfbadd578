{{/* The nodes' environment: the chart's own settings, then the user's over the chart's defaults. */}}
{{- define "weir.environment" -}}
{{- $reserved := list "name" "dir" "cluster" "join" "replace" "advertise" "advertise-port" "port" "plain-port" "peer-port"
  "admin-port" "admin-bind" "tls-port" "plain-port-tls" "tls-cluster" "tls-cert-file" "tls-key-file" "tls-ca-cert-file" }}
{{- range $key, $_ := .Values.settings }}
{{- if has $key $reserved }}{{ fail (printf "remove settings.%s: the chart sets it" $key) }}{{ end }}
{{- if has $key (list "requirepass" "cluster-secret") }}
{{- fail (printf "settings.%s would be readable in the pod: use auth.existingSecret" $key) }}
{{- end }}
{{- end }}

{{- /* The rest is for client buffers, the log cache, and a second copy of a shard during catch-up. */}}
{{- $mebibytes := mul (regexFind "^[0-9]+" .Values.memory) (ternary 1024 1 (hasSuffix "Gi" .Values.memory)) }}
{{- $settings := dict "dir" "/var/lib/weir/data" "replace" true "bind" "0.0.0.0 -::" "plain-port" 6379
  "maxmemory" (printf "%dmb" (max 1 (div (mul $mebibytes 40) 100))) }}
{{- if .Values.tls.enabled }}
{{- $settings = merge $settings (dict "tls-port" 7001 "plain-port-tls" true "tls-cluster" true "tls-auth-clients" "no"
  "tls-cert-file" "/tls/tls.crt" "tls-key-file" "/tls/tls.key" "tls-ca-cert-file" "/tls/ca.crt") }}
{{- end }}
{{- range $key, $value := .Values.settings }}{{ $_ := set $settings $key $value }}{{ end -}}

- name: WEIR_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: WEIR_ADVERTISE
  value: $(WEIR_NAME).{{ include "weir.domain" . }}
- name: WEIR_CLUSTER
  valueFrom: {configMapKeyRef: {name: {{ include "weir.name" . }}, key: cluster}}
{{- if not (hasKey $settings "zone") }}
# Empty where Kubernetes does not copy the machine's label to the pod. Weir then keeps the stored zone.
- name: WEIR_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}
- name: WEIR_REQUIREPASS
  {{- include "weir.password" . | nindent 2 }}
- name: WEIR_CLUSTER_SECRET
  valueFrom: {secretKeyRef: {name: {{ include "weir.authSecret" . }}, key: cluster-secret, optional: true}}
{{- range $key, $value := $settings }}
- name: WEIR_{{ $key | upper | replace "-" "_" }}
  {{- /* `quote` alone would print a large number in scientific notation. */}}
  value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
{{- end }}
# For operator commands in `kubectl exec`.
- name: WEIR_URL
  value: {{ include "weir.scheme" . }}://$(WEIR_ADVERTISE):7001
- name: WEIR_PASSWORD
  {{- include "weir.password" . | nindent 2 }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}
