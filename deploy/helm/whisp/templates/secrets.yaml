apiVersion: v1
kind: Secret
metadata:
  name: {{ include "whisp.name" . }}-config
  labels: {{- include "whisp.labels" . | nindent 4 }}
data:
  whisp.toml: {{ include "whisp.config" . | b64enc | quote }}
{{- if not .Values.token.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "whisp.tokenSecret" .) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "whisp.tokenSecret" . }}
  labels: {{- include "whisp.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their nodes start only with this token.
    helm.sh/resource-policy: keep
# A tool that renders a new token gets an error, instead of a cluster that cannot restart.
immutable: true
data:
  token: {{ dig "data" "token" (randAlphaNum 64 | b64enc) $existing | quote }}
{{- end }}
