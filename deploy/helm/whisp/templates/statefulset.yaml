apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "whisp.name" . }}
  labels: {{- include "whisp.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "whisp.name" . }}-peers
  replicas: {{ .Values.replicas }}
  # No pod becomes ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "whisp.selector" . | nindent 6 }}
  template: {{- include "whisp.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
