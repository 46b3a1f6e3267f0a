{{- $b := .Values.backup -}}
{{- if $b.schedule -}}
{{- if eq (empty $b.claimName) (empty $b.s3.url) -}}
{{- fail "backup.schedule needs either backup.claimName or backup.s3.url" -}}
{{- end -}}
{{- $args := list "backup" "create" ($b.s3.url | default "/backup/ostraka") (printf "--retain=%s" $b.retain) -}}
{{- with $b.s3.endpoint }}{{ $args = append $args (printf "--s3-endpoint=%s" .) }}{{ end -}}
{{- with $b.s3.region }}{{ $args = append $args (printf "--s3-region=%s" .) }}{{ end -}}
{{- $job := dict "chart" . "args" $args "claim" $b.claimName "envSecret" $b.s3.credentialsSecret -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "ostraka.name" . }}-backup
  labels:
    {{- include "ostraka.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $b.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        {{- include "ostraka.jobPod" $job | nindent 8 }}
{{- end }}
