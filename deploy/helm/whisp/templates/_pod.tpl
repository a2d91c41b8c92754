{{/* The pod of the StatefulSet or, if .IsCompute is set, of the Deployment. */}}
{{- define "whisp.pod" -}}
{{- $selector := include "whisp.selector" . | fromYaml -}}
{{- $zones := .Values.zones | default dict -}}
metadata:
  labels: {{- merge (deepCopy $selector) (.Values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    checksum/config: {{ include "whisp.config" . | sha256sum | quote }}
    {{- if $zones.enabled }}
    kubectl.kubernetes.io/default-container: whisp
    {{- end }}
    {{- if .IsCompute }}
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
    {{- end }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  affinity: {{- include "whisp.affinity" . | nindent 4 }}
  {{- range $key, $value := pick .Values "nodeSelector" "priorityClassName" "tolerations" }}
  {{- with $value }}
  {{ $key }}: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- if or $zones.enabled .Values.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- if $zones.enabled }}
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ if or .IsCompute (eq (toString $zones.spread) "preferred") }}ScheduleAnyway{{ else }}DoNotSchedule{{ end }}
      labelSelector:
        matchLabels: {{- toYaml $selector | nindent 10 }}
    {{- end }}
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
  {{- with .Values.podSecurityContext }}
  securityContext: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- if $zones.enabled }}
  # A missing label gives an empty variable, with which the node would run without a zone.
  initContainers:
    - name: check-zone
      {{- include "whisp.image" . | nindent 6 }}
      command:
        - sh
        - -c
        - ': "${WHISP_ZONE:?the pod has no label topology.kubernetes.io/zone; zones.enabled needs that label on the machine, and Kubernetes 1.35 or the feature gate PodTopologyLabelsAdmission}"'
      terminationMessagePolicy: FallbackToLogsOnError
      env: {{- include "whisp.zoneVariable" . | nindent 8 }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
  {{- end }}
  containers:
    - name: whisp
      {{- include "whisp.image" . | nindent 6 }}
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
        {{- if .IsCompute }}
        - name: POD_IP
          valueFrom:
            fieldRef: { fieldPath: status.podIP }
        - { name: WHISP_ADVERTISE_ADDR, value: "$(POD_IP):7233" }
        - { name: WHISP_JOIN, value: {{ include "whisp.seeds" . | quote }} }
        - { name: WHISP_NODE_ROLE, value: compute }
        {{- with .Values.compute.memory }}
        - { name: WHISP_MEMORY, value: {{ quote . }} }
        {{- end }}
        {{- with .Values.compute.tags }}
        - { name: WHISP_TAGS, value: {{ join "," . | quote }} }
        {{- end }}
        {{- else }}
        - { name: WHISP_ADVERTISE_ADDR, value: {{ printf "$(POD_NAME).%s:7233" (include "whisp.peerDomain" .) | quote }} }
        - { name: WHISP_JOIN, value: {{ include "whisp.seeds" . | quote }} }
        - { name: WHISP_BOOTSTRAP_EXPECT, value: {{ min .Values.replicas 3 | quote }} }
        {{- end }}
        {{- if $zones.enabled }}
        {{- include "whisp.zoneVariable" . | nindent 8 }}
        {{- end }}
        {{- if .Values.dashboard.enabled }}
        - { name: WHISP_DASHBOARD_ADDR, value: "127.0.0.1:3280" }
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { name: api, containerPort: 3233 }
        - { name: metrics, containerPort: 9233 }
        - { name: peers, containerPort: 7233 }
        - { name: gossip, containerPort: 7233, protocol: UDP }
      startupProbe:
        {{- if .IsCompute }}
        # The API opens once the node has a quorum, so wait an hour for the other pods before a restart.
        httpGet: { path: /ping, port: api }
        failureThreshold: 1800
        {{- else }}
        # A rolling update stops the next pod once this one is ready, so this one must first catch up. The readiness probe
        # does not check that, because a burst of writes could then take every pod out of the Service.
        httpGet: { path: "/ready?caught-up", port: api }
        # A restart would not help a node that catches up, waits for a quorum or is drained, so the probe never gives up.
        failureThreshold: 2147483647
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 2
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
      securityContext: {{- toYaml .Values.securityContext | nindent 8 }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/whisp }
        - { name: config, mountPath: /etc/whisp, readOnly: true }
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: config
      secret: { secretName: {{ include "whisp.name" . }}-config, defaultMode: 256 } # 0400
    {{- if .IsCompute }}
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* Kubernetes copies this label from the machine when it schedules the pod. */}}
{{- define "whisp.zoneVariable" -}}
- name: WHISP_ZONE
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
{{- end }}
