{{- define "apolo.bot" -}}{{ .Values.name }}-bot{{- end -}}

{{- define "apolo.pods" -}}
app: {{ include "apolo.bot" . }}
{{- end -}}

{{- define "apolo.labels" -}}
{{ include "apolo.pods" . }}
{{ include "apolo.release" . }}
{{- end -}}

{{- define "apolo.app" -}}{{ .Values.name }}-app{{- end -}}

{{- define "apolo.appPods" -}}
app: {{ include "apolo.app" . }}
{{- end -}}

{{- define "apolo.appLabels" -}}
{{ include "apolo.appPods" . }}
{{ include "apolo.release" . }}
{{- end -}}

{{- define "apolo.release" -}}
app.kubernetes.io/name: apolo
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{- define "apolo.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{- define "apolo.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* The init container that brings the binary into a pod with the bot's image, and the mount that puts it on the PATH. */}}
{{- define "apolo.install" -}}
- name: install-apolo
  image: {{ include "apolo.image" . }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  command: [apolo, install, /opt/apolo/apolo]
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 256Mi }
  {{- include "apolo.container" . | nindent 2 }}
  volumeMounts:
    - { name: binary, mountPath: /opt/apolo }
{{- end -}}

{{- define "apolo.binary" -}}
- { name: binary, mountPath: /usr/local/bin/apolo, subPath: apolo, readOnly: true }
{{- end -}}

{{/* Many bots listen on port 3000, so a node in the bot's pod leaves it free. */}}
{{- define "apolo.httpPort" -}}
{{- if (.Values.hosted).image }}7430{{ else }}3000{{ end -}}
{{- end -}}

{{/*
`helm upgrade --reuse-values` takes the defaults of the installed chart, which may have no `app`. So the templates read
`(.Values.app).enabled`, and have defaults of their own for its other values.
*/}}
{{- define "apolo.appReplicas" -}}{{ dig "replicas" 1 .Values.app }}{{- end -}}

{{/* Not empty if the bot's Deployment may use the WebSocket API. */}}
{{- define "apolo.websocketApi" -}}
{{- if and (.Values.app).enabled .Values.app.websocketApi }}true{{ end -}}
{{- end -}}

{{/* Not empty if new processes of the bot wait instead of taking over. */}}
{{- define "apolo.spares" -}}
{{- if has (.Values.settings.APOLO_SPARES | toString | lower) (list "on" "true" "yes" "1") }}true{{ end -}}
{{- end -}}

{{/* Not empty if the bot's new process starts beside the old one. */}}
{{- define "apolo.startsFirst" -}}
{{- if has "start-first" (list .Values.deployOrder .Values.settings.APOLO_DEPLOY) }}true{{ end -}}
{{- end -}}

{{/* All addresses outside of private networks, as NetworkPolicy peers. */}}
{{- define "apolo.public" -}}
- ipBlock:
    cidr: 0.0.0.0/0
    except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
- ipBlock:
    cidr: ::/0
    except: [fc00::/7, fe80::/10]
{{- end -}}

{{/* The egress rules that the nodes and the bot share: DNS, public HTTPS and `networkPolicy.egress`. */}}
{{- define "apolo.egress" -}}
- to:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: kube-system }
    - ipBlock: { cidr: 169.254.0.0/16 }
  ports:
    - { port: 53, protocol: UDP }
    - { port: 53, protocol: TCP }
- to: {{- include "apolo.public" . | nindent 4 }}
  ports:
    - { port: 443, protocol: TCP }
{{- with .Values.networkPolicy.egress }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The egress rule for Discord's voice servers. */}}
{{- define "apolo.voice" -}}
- to: {{- include "apolo.public" . | nindent 4 }}
  ports:
    - { port: 1024, endPort: 65535, protocol: TCP }
    - { port: 1024, endPort: 65535, protocol: UDP }
{{- end -}}

{{/* How many pods there are at first. */}}
{{- define "apolo.first" -}}
{{- if .Values.autoscaling.enabled }}{{ .Values.autoscaling.minReplicas }}{{ else }}{{ .Values.replicas }}{{ end -}}
{{- end -}}

{{/*
How many pods there are to be. Helm drops what a chart no longer names, and Kubernetes makes 1 of that, which ends the
quorum. So the number that runs is named: always under an autoscaler, and otherwise until `replicas` is changed. Without a
cluster to ask, as in `helm template`, an autoscaler's number is not known and not named.
*/}}
{{- define "apolo.replicas" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "apolo.bot" .) -}}
{{- $asked := dig "metadata" "annotations" "apolo/replicas" "" $set -}}
{{- if and $set (or .Values.autoscaling.enabled (eq $asked (toString .Values.replicas))) -}}
{{- $set.spec.replicas -}}
{{- else if not .Values.autoscaling.enabled -}}
{{- .Values.replicas -}}
{{- end -}}
{{- end -}}

{{/* What would wait for ever is said here. */}}
{{- define "apolo.check" -}}
{{- if and .Release.IsInstall (ne (include "apolo.first" . | int) (int .Values.expect)) -}}
{{- fail (printf "a cluster is formed by exactly `expect` nodes: %d are expected, and the set begins with %s. Begin with as many, and scale afterwards" (int .Values.expect) (include "apolo.first" .)) -}}
{{- end -}}
{{- if and .Values.bot.enabled (not .Values.bot.image) -}}
{{- fail "bot.enabled needs bot.image" -}}
{{- end -}}
{{- if (.Values.hosted).image -}}
{{- if not .Values.hosted.command -}}
{{- fail "hosted.image needs hosted.command, such as --set 'hosted.command={node,bot.js}'" -}}
{{- end -}}
{{- if or .Values.bot.enabled (.Values.app).enabled -}}
{{- fail "hosted.image excludes app.enabled and bot.enabled: the bot would run twice" -}}
{{- end -}}
{{- if and .Values.hosted.token .Values.secrets.create -}}
{{- fail "hosted.token and secrets.create exclude each other: both create the token's Secret" -}}
{{- end -}}
{{- else if or (.Values.hosted).command (.Values.hosted).webPort (.Values.hosted).token -}}
{{- fail "the values under hosted need hosted.image" -}}
{{- end -}}
{{- if (.Values.app).enabled -}}
{{- if not .Values.app.image -}}
{{- fail "app.enabled needs app.image" -}}
{{- end -}}
{{- if .Values.bot.enabled -}}
{{- fail "app.enabled and bot.enabled exclude each other: the bot runs either as a Deployment or as sidecars" -}}
{{- end -}}
{{- if and (gt (include "apolo.appReplicas" . | int) 1) (not (include "apolo.spares" .)) -}}
{{- fail "app.replicas above 1 needs settings.APOLO_SPARES=on, or the processes take the events away from each other" -}}
{{- end -}}
{{- if and (include "apolo.startsFirst" .) (include "apolo.spares" .) -}}
{{- fail "deployOrder=start-first excludes settings.APOLO_SPARES=on: a spare waits until the old process has ended" -}}
{{- end -}}
{{- if and (gt (include "apolo.appReplicas" . | int) 1) .Values.app.readinessProbe -}}
{{- fail "app.readinessProbe needs app.replicas=1: a spare gets no READY, so the rollout would never end" -}}
{{- end -}}
{{- end -}}
{{- end -}}
