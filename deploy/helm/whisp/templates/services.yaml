apiVersion: v1
kind: Service
metadata:
  name: {{ include "whisp.name" . }}
  labels: {{- include "whisp.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{- include "whisp.selector" . | nindent 4 }}
  ports:
    - { name: api, port: {{ .Values.service.port }}, targetPort: api, appProtocol: http }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "whisp.name" . }}-peers
  labels: {{- include "whisp.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Pods become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "whisp.selector" . | nindent 4 }}
  ports:
    - { name: peers, port: 7233, targetPort: peers }
    - { name: gossip, port: 7233, targetPort: gossip, protocol: UDP }
