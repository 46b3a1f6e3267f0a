# For clients: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ostraka.name" . }}
  labels:
    {{- include "ostraka.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "ostraka.nodeLabels" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    {{- if .Values.redis.enabled }}
    - {name: redis, port: 7402, targetPort: redis}
    - {name: redis-cluster, port: 7403, targetPort: redis-cluster}
    {{- end }}
---
# A host name for each node. Nodes must reach each other in order to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ostraka.name" . }}-nodes
  labels:
    {{- include "ostraka.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "ostraka.nodeLabels" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: http, port: 7401, targetPort: http}
