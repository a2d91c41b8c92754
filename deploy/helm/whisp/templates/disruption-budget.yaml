{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "whisp.name" . }}
  labels: {{- include "whisp.labels" . | nindent 4 }}
spec:
  # A shard has three replicas however many nodes there are.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "whisp.selector" . | nindent 6 }}
{{- end }}
