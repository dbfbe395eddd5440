# Three nodes on Kubernetes 1.28 or later: kubectl apply -f docker/kubernetes.yaml
# Clients in the same namespace connect to katomic-clients:9092. Katomic asks nobody for a password: keep others away by a NetworkPolicy.
# The schema registry is at katomic-clients:8081, and the HTTP proxy at 8082.
apiVersion: v1
kind: Service
metadata:
  name: katomic
  labels: {app.kubernetes.io/name: katomic}
spec:
  # Gives every node a name of its own, also while it starts: the three look for each other before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: katomic}
  ports:
    - {name: kafka, port: 9092}
    - {name: admin, port: 9644}
    - {name: rpc, port: 33145}
---
apiVersion: v1
kind: Service
metadata:
  name: katomic-clients
  labels: {app.kubernetes.io/name: katomic}
spec:
  selector: {app.kubernetes.io/name: katomic}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: registry, port: 8081, targetPort: registry}
    - {name: proxy, port: 8082, targetPort: proxy}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: katomic
  labels: {app.kubernetes.io/name: katomic}
spec:
  # Two of three are a majority.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: katomic}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: katomic
  labels: {app.kubernetes.io/name: katomic}
spec:
  replicas: 3
  serviceName: katomic
  # The cluster is founded when all three answer.
  podManagementPolicy: Parallel
  # An update goes on to the next node when this one has had time to catch up.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: katomic}
  template:
    metadata:
      labels: {app.kubernetes.io/name: katomic}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 101
        runAsGroup: 101
        fsGroup: 101
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: katomic}
      containers:
        - name: katomic
          image: katomic:latest
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: KATOMIC_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KATOMIC_MODE, value: production}
            - {name: KATOMIC_ADVERTISE_KAFKA_ADDR, value: "$(POD).katomic:9092"}
            - {name: KATOMIC_ADVERTISE_RPC_ADDR, value: "$(POD).katomic:33145"}
            - {name: KATOMIC_SCHEMA_REGISTRY_ADDR, value: "0.0.0.0:8081"}
            - {name: KATOMIC_PANDAPROXY_ADDR, value: "0.0.0.0:8082"}
            # A consumer instance lives on one node, so its address must not be the service's.
            - {name: KATOMIC_ADVERTISE_PANDAPROXY_ADDR, value: "$(POD).katomic:8082"}
            - {name: KATOMIC_SEEDS, value: "katomic-0.katomic:33145,katomic-1.katomic:33145,katomic-2.katomic:33145"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: admin, containerPort: 9644}
            - {name: rpc, containerPort: 33145}
            - {name: registry, containerPort: 8081}
            - {name: proxy, containerPort: 8082}
          # Ready: the log is replayed, and a leader is known. Alive: the process answers, also while it replays.
          readinessProbe:
            httpGet: {path: /v1/status/ready, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /v1/status/live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/katomic}
            # `katomic backup verify` restores into it.
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: scratch, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
