{{- $name := include "katomic.name" . }}
{{- $selector := include "katomic.selector" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: { {{- $selector -}} }
spec:
  # Gives every node a name of its own, also while it starts: the nodes look for each other before any is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- $selector -}} }
  ports:
    - {name: kafka, port: 9092}
    - {name: admin, port: 9644}
    - {name: rpc, port: 33145}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-clients
  labels: { {{- $selector -}} }
spec:
  selector: { {{- $selector -}} }
  ports:
    {{- range $port, $number := include "katomic.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
