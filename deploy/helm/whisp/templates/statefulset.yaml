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
  template:
    metadata:
      labels: {{- merge (include "whisp.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "whisp.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      affinity: {{- include "whisp.affinity" . | nindent 8 }}
      {{- range $key, $value := pick .Values "nodeSelector" "priorityClassName" "tolerations" "topologySpreadConstraints" }}
      {{- with $value }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      containers:
        - name: whisp
          {{- $repository := required "set image.repository to where you pushed the image built from deploy/Dockerfile" .Values.image.repository }}
          image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - start
            - --node-name=$(POD_NAME)
            - --api-addr=0.0.0.0:3233
            - --metrics-addr=0.0.0.0:9233
            - --cluster-addr=0.0.0.0:7233
            - {{ printf "--advertise-addr=$(POD_NAME).%s:7233" (include "whisp.peerDomain" .) | quote }}
            - {{ printf "--join=%s" (include "whisp.seeds" .) | quote }}
            - --bootstrap-expect={{ min .Values.replicas 3 }}
            {{- if .Values.dashboard.enabled }}
            - --dashboard-addr=127.0.0.1:3280
            {{- end }}
          env:
            # Variables instead of flags, so that they also apply to `kubectl exec POD -- whisp ...`.
            - { name: WHISP_CONFIG, value: /etc/whisp/whisp.toml }
            - { name: WHISP_DATA_DIR, value: /var/lib/whisp }
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: WHISP_TOKEN
              valueFrom:
                secretKeyRef: { name: {{ include "whisp.tokenSecret" . | quote }}, key: token }
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: api, containerPort: 3233 }
            - { name: metrics, containerPort: 9233 }
            - { name: peers, containerPort: 7233 }
            - { name: gossip, containerPort: 7233, protocol: UDP }
          # The API opens once the node has a quorum, so wait an hour for the other pods before a restart.
          startupProbe:
            httpGet: { path: /ping, port: api }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          # From this period the node derives how long it keeps serving after SIGTERM.
          readinessProbe:
            httpGet: { path: /ready, port: api }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /ping, port: api }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/whisp }
            - { name: config, mountPath: /etc/whisp, readOnly: true }
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          secret: { secretName: {{ include "whisp.name" . }}-config, defaultMode: 256 } # 0400
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
