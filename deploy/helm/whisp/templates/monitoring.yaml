{{- if .Values.monitoring.enabled }}
{{- $labels := merge (include "whisp.labels" . | fromYaml) (.Values.monitoring.labels | default dict) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "whisp.name" . }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [whisp, whisp-compute] }
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      # Otherwise the pod's namespace would replace the label `namespace` of actions.
      honorLabels: true
      # For the alerts and the autoscaler.
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
          regex: whisp-compute
          targetLabel: node_role
          replacement: compute
{{- with .Values.monitoring.rules }}
{{- $file := fromYaml . }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "whisp.name" $ }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups: {{- required "monitoring.rules must be the contents of a Prometheus rule file; use --set-file" $file.groups | toYaml | nindent 4 }}
{{- end }}
{{- end }}
