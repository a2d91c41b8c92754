{{- $compute := .Values.compute | default dict }}
{{- $scaling := $compute.autoscaling | default dict }}
{{- if $scaling.enabled }}
{{- $config := .Values.config | default dict }}
{{- $min := $scaling.minReplicas | default 0 | int }}
{{- $max := $scaling.maxReplicas | default 10 | int }}
{{- $isDataOnly := eq (toString $config.node_role) "data" }}
{{- if gt $min $max }}
{{- fail "compute.autoscaling.minReplicas exceeds maxReplicas" }}
{{- end }}
{{- if and (eq $min 0) (or $isDataOnly $compute.tags) }}
{{- fail "set compute.autoscaling.minReplicas to at least 1: with compute.tags or config.node_role=data, some work runs only on compute pods" }}
{{- end }}
{{- if not (or .Values.monitoring.enabled $scaling.job) }}
{{- fail "autoscaling needs the pods' metrics; set monitoring.enabled, or compute.autoscaling.job if you scrape them yourself" }}
{{- end }}

{{- $memory := $compute.memory | default (dig "containers" "memory" "" $config) | toString | upper | nospace }}
{{- if not (regexMatch "^[0-9]+(\\.[0-9]+)?[MG]I?B?$" $memory) }}
{{- fail "autoscaling needs the capacity of a pod; set compute.memory to a size such as 2GB" }}
{{- end }}
{{- $podBytes := mulf (regexFind "^[0-9.]+" $memory) (contains "G" $memory | ternary 1073741824 1048576) | int64 }}
{{- $job := $scaling.job | default (printf "%s/%s" .Release.Namespace (include "whisp.name" .)) }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  # Without a suffix, because KEDA adds a prefix for its HorizontalPodAutoscaler, within 63 characters.
  name: {{ include "whisp.name" . }}
  labels: {{- include "whisp.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ include "whisp.name" . }}-compute
  minReplicaCount: {{ $min }}
  maxReplicaCount: {{ $max }}
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: {{ required "set compute.autoscaling.prometheus to the URL of your Prometheus" $scaling.prometheus | quote }}
        # The demand that exceeds the StatefulSet's capacity, in compute pods.
        query: >-
          clamp_min(
          sum(node_container_memory_wanted_bytes{job={{ quote $job }}}) * 100 / {{ $scaling.targetUtilization | default 80 }}
          {{- if not $isDataOnly }}
          - sum(node_container_memory_limit_bytes{job={{ quote $job }}, node_role!="compute"})
          {{- end }},
          0) / {{ $podBytes }}
        threshold: "1"
        # Missing metrics are an error, not a reason to remove all pods.
        ignoreNullValues: "false"
{{- end }}
