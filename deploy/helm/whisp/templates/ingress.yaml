{{- with .Values.ingress }}
{{- if .enabled }}
{{- $apps := .apps | default dict }}
{{- $appHosts := list }}
{{- if $apps.enabled }}
{{- $domain := dig "http" "apps_domain" "" ($.Values.config | default dict) | required "set config.http.apps_domain to the domain below which apps are served" }}
{{- $appHosts = prepend ($apps.domains | default list) (printf "*.%s" (lower $domain)) }}
{{- end }}
{{- $host := required "set ingress.host to the name at which clients reach the API" .host }}
{{- if not (or .tlsSecret .externalTls) }}
{{- fail "clients would send their keys in clear text; set ingress.tlsSecret to a Secret with the host's certificate, or ingress.externalTls=true if TLS ends elsewhere" }}
{{- end }}
{{- $appSecret := and $apps.enabled ($apps.tlsSecret | default .tlsSecret) }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "whisp.name" $ }}
  labels: {{- include "whisp.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if or .tlsSecret $appSecret }}
  tls:
    {{- if .tlsSecret }}
    - hosts: [{{ quote .host }}]
      secretName: {{ quote .tlsSecret }}
    {{- end }}
    {{- if $appSecret }}
    - hosts: {{ toJson $appHosts }}
      secretName: {{ quote $appSecret }}
    {{- end }}
  {{- end }}
  rules:
    {{- range prepend $appHosts $host }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "whisp.name" $ }}
                port: { name: api }
    {{- end }}
{{- else if dig "apps" "enabled" false . }}
{{- fail "ingress.apps.enabled needs ingress.enabled" }}
{{- end }}
{{- end }}
