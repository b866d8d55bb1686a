{{- $hint := "needs the packaged chart, which has the rules and the dashboard" }}
{{- with .Values.metrics }}
{{- if .podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "quorate.metadata" (list $ "") | nindent 2 }}
    {{- with .podMonitor.additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - {port: metrics, interval: {{ quote .podMonitor.interval }}}
{{- end }}
{{- if .prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "quorate.metadata" (list $ "") | nindent 2 }}
    {{- with .prometheusRule.additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $.Files.Get "alerts.yml" | required (print "metrics.prometheusRule " $hint) | nindent 2 }}
{{- end }}
{{- if .dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  quorate.json: {{ $.Files.Get "grafana.json" | required (print "metrics.dashboard " $hint) | quote }}
{{- end }}
{{- end }}
