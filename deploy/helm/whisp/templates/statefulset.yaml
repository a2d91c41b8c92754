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
          args: [start]
          # Puts the cause of a failed start into `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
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
            - { name: WHISP_NODE_NAME, value: "$(POD_NAME)" }
            # Both families, or only IPv4 on a kernel without IPv6.
            - { name: WHISP_API_ADDR, value: "[::]:3233" }
            - { name: WHISP_METRICS_ADDR, value: "[::]:9233" }
            - { name: WHISP_CLUSTER_ADDR, value: "[::]:7233" }
            - { name: WHISP_ADVERTISE_ADDR, value: {{ printf "$(POD_NAME).%s:7233" (include "whisp.peerDomain" .) | quote }} }
            - { name: WHISP_JOIN, value: {{ include "whisp.seeds" . | quote }} }
            - { name: WHISP_BOOTSTRAP_EXPECT, value: {{ min .Values.replicas 3 | quote }} }
            {{- if .Values.dashboard.enabled }}
            - { name: WHISP_DASHBOARD_ADDR, value: "127.0.0.1:3280" }
            {{- end }}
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
