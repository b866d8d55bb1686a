apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "" .Values.service.annotations) | nindent 2 }}
spec:
  {{- $isExternal := ne .Values.service.type "ClusterIP" }}
  {{- $keys := list "type" "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if $isExternal }}{{ $keys = append $keys "externalTrafficPolicy" }}{{ end }}
  {{- if eq .Values.service.type "LoadBalancer" }}{{ $keys = concat $keys (list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}{{ end }}
  {{- range $key := $keys }}
  {{- with get $.Values.service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: client
      port: {{ include "quorate.servicePort" . }}
      targetPort: client
      {{- with and $isExternal (.Values.service.nodePorts).client }}
      nodePort: {{ int . }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-headless" (default dict (.Values.service.headless).annotations)) | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
