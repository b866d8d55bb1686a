{{- range $side := list "client" "peer" }}
{{- $tls := include "quorate.tls" (list $ $side) | fromYaml }}
{{- if $tls.isIssued }}
{{- $name := include "quorate.fullname" $ }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s" $side)) | nindent 2 }}
spec:
  secretName: {{ $tls.secret }}
  issuerRef: {{ toJson $.Values.certManager.issuerRef }}
  privateKey: {algorithm: ECDSA}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ include "quorate.domain" $ }}"
    {{- if eq $side "client" }}
    - localhost
    - {{ $name }}
    - {{ $name }}.{{ $.Release.Namespace }}
    - {{ $name }}.{{ $.Release.Namespace }}.svc
    - {{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
  ipAddresses: [127.0.0.1]
    {{- end }}
{{- end }}
{{- end }}
