# Three nodes without TLS or logins (docs/kubernetes.md): kubectl apply -f docker/kubernetes.yaml
# Generated from docker/chart by: scripts/test.sh --only chart --size update=yes
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "katomic"
  labels: {app.kubernetes.io/name: "katomic"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: "katomic"}
---
apiVersion: v1
kind: Service
metadata:
  name: "katomic"
  labels: {app.kubernetes.io/name: "katomic"}
spec:
  # Gives every node a name of its own, also while it starts: the nodes look for each other before any is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: "katomic"}
  ports:
    - {name: kafka, port: 9092}
    - {name: admin, port: 9644}
    - {name: rpc, port: 33145}
---
apiVersion: v1
kind: Service
metadata:
  name: katomic-clients
  labels: {app.kubernetes.io/name: "katomic"}
spec:
  selector: {app.kubernetes.io/name: "katomic"}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: proxy, port: 8082, targetPort: proxy}
    - {name: registry, port: 8081, targetPort: registry}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "katomic"
  labels: {app.kubernetes.io/name: "katomic"}
spec:
  replicas: 3
  serviceName: "katomic"
  # The cluster is founded when all seeds answer.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: "katomic"}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: katomic
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: scratch
        prometheus.io/port: "9644"
        prometheus.io/scheme: http
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      # The variables of a Service would begin with KATOMIC_ too.
      enableServiceLinks: false
      securityContext:
        fsGroup: 101
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 101
        runAsNonRoot: true
        runAsUser: 101
        seccompProfile:
          type: RuntimeDefault
      volumes:
        # `katomic backup verify` restores into it.
        - {name: scratch, emptyDir: {}}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: "katomic"}
      initContainers:
        - name: config-check
          args:
            - config
            - check
            - --admin-addr=0.0.0.0:9644
          image: "katomic:latest"
          imagePullPolicy: IfNotPresent
          command: [/usr/bin/katomic]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/katomic}
            - {name: scratch, mountPath: /tmp}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_HOST, value: "$(POD).katomic.$(NAMESPACE).svc"}
            - {name: KATOMIC_MODE, value: production}
            - {name: KATOMIC_DATA_DIR, value: /var/lib/katomic}
            - {name: KATOMIC_SEEDS, value: "katomic-0.katomic.$(NAMESPACE).svc:33145,katomic-1.katomic.$(NAMESPACE).svc:33145,katomic-2.katomic.$(NAMESPACE).svc:33145"}
            - {name: KATOMIC_RPC_ADDR, value: "0.0.0.0:33145"}
            - {name: KATOMIC_ADVERTISE_RPC_ADDR, value: "$(POD_HOST):33145"}
            - {name: KATOMIC_KAFKA_ADDR, value: "internal://0.0.0.0:9092"}
            - {name: KATOMIC_ADVERTISE_KAFKA_ADDR, value: "internal://$(POD_HOST):9092"}
            - {name: KATOMIC_SCHEMA_REGISTRY_ADDR, value: "0.0.0.0:8081"}
            - {name: KATOMIC_PANDAPROXY_ADDR, value: "0.0.0.0:8082"}
            - {name: KATOMIC_ADVERTISE_PANDAPROXY_ADDR, value: "$(POD_HOST):8082"}
      containers:
        - name: katomic
          args:
            - serve
            - --admin-addr=0.0.0.0:9644
          image: "katomic:latest"
          imagePullPolicy: IfNotPresent
          command: [/usr/bin/katomic]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/katomic}
            - {name: scratch, mountPath: /tmp}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_HOST, value: "$(POD).katomic.$(NAMESPACE).svc"}
            - {name: KATOMIC_MODE, value: production}
            - {name: KATOMIC_DATA_DIR, value: /var/lib/katomic}
            - {name: KATOMIC_SEEDS, value: "katomic-0.katomic.$(NAMESPACE).svc:33145,katomic-1.katomic.$(NAMESPACE).svc:33145,katomic-2.katomic.$(NAMESPACE).svc:33145"}
            - {name: KATOMIC_RPC_ADDR, value: "0.0.0.0:33145"}
            - {name: KATOMIC_ADVERTISE_RPC_ADDR, value: "$(POD_HOST):33145"}
            - {name: KATOMIC_KAFKA_ADDR, value: "internal://0.0.0.0:9092"}
            - {name: KATOMIC_ADVERTISE_KAFKA_ADDR, value: "internal://$(POD_HOST):9092"}
            - {name: KATOMIC_SCHEMA_REGISTRY_ADDR, value: "0.0.0.0:8081"}
            - {name: KATOMIC_PANDAPROXY_ADDR, value: "0.0.0.0:8082"}
            - {name: KATOMIC_ADVERTISE_PANDAPROXY_ADDR, value: "$(POD_HOST):8082"}
          ports:
            - {name: admin, containerPort: 9644}
            - {name: kafka, containerPort: 9092}
            - {name: proxy, containerPort: 8082}
            - {name: registry, containerPort: 8081}
            - {name: rpc, containerPort: 33145}
          # Ready: a leader is known, and the node is in sync, because the disruption budget counts only readiness.
          # Two failures in a row outlast an election. Alive: the process answers, also while it replays its log.
          readinessProbe:
            httpGet: {path: "/v1/status/ready?in_sync=true", port: admin, scheme: HTTP}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /v1/status/live, port: admin, scheme: HTTP}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
