{{- $count := int .Values.replicaCount }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- $shrinks := or .Values.alwaysPrune (gt (int (dig "spec" "replicas" 0 $running)) $count) }}
{{- if lt $count 9 }}
{{- $staying := list }}
{{- range $number := until $count }}
{{- $staying = append $staying (include "quorate.podUrl" (list $ "client" $number)) }}
{{- end }}
{{- $leaving := list }}
{{- range $number := untilStep $count 9 1 }}
{{- $leaving = append $leaving (include "quorate.podUrl" (list $ "peer" $number)) }}
{{- end }}
{{- $tls := include "quorate.tls" (list . "client") | fromYaml }}
# Members leave while their pods still run, so the cluster keeps its majority. The second run finds one that was still joining.
# A rollback runs the hooks of its target, so each revision has the job.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "-prune") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-rollback,post-rollback{{ if $shrinks }},pre-upgrade,post-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 5
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{ toJson .Values.podLabels }}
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
