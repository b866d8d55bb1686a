{{- $count := int .Values.replicaCount }}
{{- $shrinks := include "quorate.shrinks" . }}
{{- if and (lt $count 9) (or $shrinks (include "quorate.isLive" .)) }}
{{- $metrics := list }}
{{- $staying := list }}
{{- range $number := until $count }}
{{- $staying = append $staying (include "quorate.podUrl" (list $ "client" $number)) }}
{{- $metrics = append $metrics (printf "http://%s-%d.%s:2381" (include "quorate.fullname" $) $number (include "quorate.domain" $)) }}
{{- end }}
{{- $leaving := list }}
{{- range $number := untilStep $count 9 1 }}
{{- $leaving = append $leaving (include "quorate.podUrl" (list $ "peer" $number)) }}
{{- end }}
{{- $tls := include "quorate.tls" (list . "client") | fromYaml }}
# Members leave while their pods still run, so the cluster keeps its majority. The second run finds one that was still joining.
# A rollback runs the hooks of its target, so each revision has the job. Its password and certificates may be outdated by then,
# so it first looks at the metrics whether anybody must leave.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $hooks := print "pre-rollback,post-rollback" (ternary "" ",pre-upgrade,post-upgrade" (empty $shrinks)) }}
  {{- $annotations := dict "helm.sh/hook" $hooks "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "quorate.metadata" (list . "-prune" $annotations) | nindent 2 }}
spec:
  backoffLimit: 5
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{ merge dict .Values.podLabels .Values.commonLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "quorate.podSettings" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: prune
          {{- include "quorate.containerSettings" . | nindent 10 }}
          command:
            - /usr/local/bin/quoratectl
            - member
            - prune
            - --endpoints={{ join "," $staying }}
            - --peer-urls={{ join "," $leaving }}
            - --max-voters={{ $count }}
            - --dial-timeout=20s
            - --command-timeout=20s
            - --metrics-urls={{ join "," $metrics }}
            {{- if $tls.ca }}
            - --cacert=/tls/client/{{ $tls.ca }}
            {{- else if $tls }}
            - --cacert=/tls/client/{{ $tls.cert }}
            {{- else if .Values.auth.client.secureTransport }}
            - --insecure-skip-tls-verify
            {{- end }}
            {{- if .Values.auth.client.enableAuthentication }}
            - --cert=/tls/client/{{ $tls.cert }}
            - --key=/tls/client/{{ $tls.key }}
            {{- end }}
          {{- if .Values.auth.rbac.create }}
          env:
            - {name: ETCDCTL_USER, value: root}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                {{- include "quorate.password" . | nindent 16 }}
          {{- end }}
      {{- if $tls }}
          volumeMounts:
            - {name: client-tls, mountPath: /tls/client, readOnly: true}
      volumes:
        - {name: client-tls, secret: {secretName: {{ quote $tls.secret }}}}
      {{- end }}
{{- end }}
