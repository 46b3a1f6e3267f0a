{{- if .Values.jobs.trim -}}
{{- $name := include "ostraka.name" . -}}
{{- $args := list "cluster" "trim" (printf "%s-" $name) (printf "--nodes=%d" (int .Values.replicas)) -}}
# Moves the data off the nodes whose pods are about to be deleted. If it fails, Helm changes nothing.
# Every revision has it, because a rollback runs the hooks of the revision that it goes back to.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-trim
  labels:
    {{- include "ostraka.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    {{- include "ostraka.jobPod" (dict "chart" . "args" $args) | nindent 4 }}
{{- end }}
