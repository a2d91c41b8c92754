{{- /* `helm upgrade --reuse-values` from an older chart supplies no defaults under `compute`. */}}
{{- $compute := .Values.compute | default dict }}
{{- $values := omit .Values "topologySpreadConstraints" }}
{{- $_ := set $values "compute" $compute }}
{{- range $key, $value := pick $compute "resources" "nodeSelector" "tolerations" "affinity" "priorityClassName" "topologySpreadConstraints" "terminationGracePeriodSeconds" }}
{{- $_ := set $values $key $value }}
{{- end }}
{{- $_ := set $values "antiAffinity" ($compute.antiAffinity | default "preferred") }}
{{- $context := dict "Values" $values "Release" .Release "Chart" .Chart "IsCompute" true }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "whisp.name" . }}-compute
  labels: {{- include "whisp.labels" $context | nindent 4 }}
spec:
  {{- if not (dig "autoscaling" "enabled" false $compute) }}
  replicas: {{ $compute.replicas | default 0 }}
  {{- end }}
  selector:
    matchLabels: {{- include "whisp.selector" $context | nindent 6 }}
  template: {{- include "whisp.pod" $context | nindent 4 }}
