# Any two nodes may hold a majority of some shard.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ostraka.name" . }}
  labels:
    {{- include "ostraka.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ostraka.nodeLabels" . | nindent 6 }}
