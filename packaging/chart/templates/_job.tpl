{{/*
A job that runs quoratectl as root. Takes the root context, the name, the hooks, and the arguments.
`kubectl apply` cannot change a job, so the name ends with a hash.
*/}}
{{- define "quorate.job" -}}
{{- $ := first . -}}
{{- /* Helm renders a job before the checks. */ -}}
{{- if not (hasKey $.Values "alwaysPrune") }}{{ fail "--reuse-values omits this chart's defaults. Use --reset-then-reuse-values" }}{{ end -}}
{{- $metadata := dict "labels" (merge dict $.Values.podLabels $.Values.commonLabels) "annotations" $.Values.podAnnotations | toJson -}}
{{- $pod := include "quorate.clientPod" . -}}
{{- $hash := ternary "" (print $metadata $pod | sha256sum | trunc 4 | print "-") (and $.Values.alwaysPrune (eq (index . 1) "prune")) -}}
{{- $annotations := dict "helm.sh/hook" (index . 2) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $ (print "-" (index . 1) $hash) $annotations) | nindent 2 }}
spec:
  backoffLimit: 5
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{ $metadata }}
    spec:
      {{- $pod | nindent 6 }}
{{- end -}}

{{/* The spec of its pod. A hook runs before the release has created its secrets and its account, so it needs neither. */}}
{{- define "quorate.clientPod" -}}
{{- $ := first . -}}
{{- $tls := include "quorate.tls" (list $ "client") | fromYaml -}}
{{ include "quorate.podSettings" $ }}
serviceAccountName: {{ ternary $.Values.serviceAccount.name "" (empty (include "quorate.createdAccount" $)) | default "default" | quote }}
restartPolicy: OnFailure
containers:
  - name: {{ index . 1 }}
    {{- include "quorate.containerSettings" $ | nindent 4 }}
    resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: 200m, memory: 128Mi}}
    command:
      - /usr/local/bin/quoratectl
      {{- range last . }}
      - {{ quote . }}
      {{- end }}
      - --dial-timeout=20s
      - --command-timeout=20s
      {{- if $tls }}
      - --cacert=/tls/client/{{ default $tls.cert $tls.ca }}
      {{- else if $.Values.auth.client.secureTransport }}
      - --insecure-skip-tls-verify
      {{- end }}
      {{- if $.Values.auth.client.enableAuthentication }}
      - --cert=/tls/client/{{ $tls.cert }}
      - --key=/tls/client/{{ $tls.key }}
      {{- end }}
    env:
      {{- range list "size" "surplus" }}
      - {name: {{ upper . }}, valueFrom: {configMapKeyRef: {name: {{ include "quorate.fullname" $ }}-members, key: {{ . }}}}}
      {{- end }}
    {{- if $.Values.auth.rbac.create }}
      - {name: ETCDCTL_USER, value: root}
      - name: ETCDCTL_PASSWORD
        valueFrom:
          {{- include "quorate.password" $ | nindent 10 }}
            optional: true
    {{- end }}
{{- if $tls }}
    volumeMounts:
      - {name: client-tls, mountPath: /tls/client, readOnly: true}
volumes:
  - {name: client-tls, secret: {secretName: {{ quote $tls.secret }}, optional: true}}
{{- end }}
{{- end -}}
