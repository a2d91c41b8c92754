{{/* At most 52 characters: Kubernetes appends a hash to the StatefulSet's name in a label. It starts with a letter and
has no dots, as the name of a Service must. */}}
{{- define "whisp.name" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (regexMatch "^whisp|^[a-z].*whisp" $name) }}{{ $name = printf "whisp-%s" $name }}{{ end -}}
{{- $name | trunc 52 | trimAll "-" -}}
{{- end }}

{{/* Compute pods have another name, because the StatefulSet's selector cannot change and would match any added label. */}}
{{- define "whisp.selector" -}}
app.kubernetes.io/name: whisp{{ if .IsCompute }}-compute{{ end }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "whisp.labels" -}}
{{ include "whisp.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "whisp.image" -}}
{{- $repository := required "set image.repository to where you pushed the image built from deploy/Dockerfile" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "whisp.tokenSecret" -}}
{{ .Values.token.existingSecret | default (printf "%s-token" (include "whisp.name" .)) }}
{{- end }}

{{/* The domain of the pods' names. In full, because the kubelet puts that form of a pod's own name in /etc/hosts. */}}
{{- define "whisp.peerDomain" -}}
{{ include "whisp.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first three pods create the cluster and admit the others, so scaling beyond three restarts no pod. */}}
{{- define "whisp.seeds" -}}
{{- range $ordinal := until (min .Values.replicas 3 | int) -}}
{{ if $ordinal }},{{ end }}{{ include "whisp.name" $ }}-{{ $ordinal }}.{{ include "whisp.peerDomain" $ }}:7233
{{- end -}}
{{- end }}

{{- define "whisp.publicUrl" -}}
{{- if .Values.ingress.enabled -}}
https://{{ .Values.ingress.host }}
{{- else -}}
http://{{ include "whisp.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.service.port }}
{{- end -}}
{{- end }}

{{/* The configuration file. Helm's toToml would write the integer 8 as 8.0, which the node rejects. */}}
{{- define "whisp.config" -}}
{{- $config := mergeOverwrite (dict "http" (dict "public_url" (include "whisp.publicUrl" .))) (deepCopy (.Values.config | default dict)) -}}
{{- range $key, $value := $config }}
{{- if not (kindIs "invalid" $value) }}
{{ toJson $key }} = {{ include "whisp.toml" $value }}
{{- end }}
{{- end }}
{{ end }}

{{/* A value as inline TOML, whose strings, numbers and booleans are written like JSON's. Null members are left out. */}}
{{- define "whisp.toml" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- if not (kindIs "invalid" $value) -}}
      {{- $items = append $items (printf "%s = %s" (toJson $key) (include "whisp.toml" $value)) -}}
    {{- end -}}
  {{- end -}}
  {{- printf "{ %s }" (join ", " $items) -}}
{{- else if kindIs "slice" . -}}
  {{- range . }}{{ $items = append $items (include "whisp.toml" .) }}{{ end -}}
  {{- printf "[%s]" (join ", " $items) -}}
{{- else -}}
  {{- toJson . -}}
{{- end -}}
{{- end }}

{{- define "whisp.affinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "whisp.selector" . | fromYaml)) -}}
{{- $rules := dict -}}
{{- if eq .Values.antiAffinity "required" -}}
  {{- $_ := set $rules "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- else if eq .Values.antiAffinity "preferred" -}}
  {{- $_ := set $rules "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term))) -}}
{{- end -}}
{{- mergeOverwrite $rules (.Values.affinity | default dict) | toYaml -}}
{{- end }}
