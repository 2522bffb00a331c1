# A service with three embedded replicas, for Kubernetes 1.31 or newer. Requires a Secret named "shop-eraft". See
# docs/how-to/deploy/kubernetes-embedded.md.

# join.sh stores the configuration files of pods that joined later here, so that applying this manifest again keeps them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-joined
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector: { app.kubernetes.io/name: shop }
  ports:
    - { name: http, port: 8080 }
---
apiVersion: v1
kind: Service
metadata:
  name: shop-peers
spec:
  clusterIP: None
  # Nodes become ready only after they have connected to each other, so DNS must list them before that.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: shop }
  ports:
    - { name: clients, port: 2460 }
    - { name: peers, port: 2470 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  serviceName: shop-peers
  replicas: 3
  ordinals: { start: 1 }
  # The first pod cannot become ready without the others. Rolling updates still proceed one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: shop }
  template:
    metadata:
      labels: { app.kubernetes.io/name: shop }
    spec:
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
      # Remove this rule to run on fewer than three machines, for testing.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: shop }
      containers:
        - name: shop
          image: registry.example.com/shop:1.0.0
          # Node is started directly, because a shell in between may not pass on SIGTERM.
          command: [node, app.mjs]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # This ConfigMap exists only during the first start of the cluster.
            - name: MUST_EXIST
              valueFrom: { configMapKeyRef: { name: shop-bootstrap, key: mustExist, optional: true } }
          ports:
            - { name: http, containerPort: 8080 }
            - { name: clients, containerPort: 2460 }
            - { name: peers, containerPort: 2470 }
          # The port opens only after the store has recovered its data. This allows ten minutes for that.
          startupProbe:
            httpGet: { scheme: HTTPS, port: clients, path: /health }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { scheme: HTTPS, port: clients, path: /health }
            timeoutSeconds: 5
            failureThreshold: 6
          # The strict check fails on a node that cannot replicate, so an update does not stop the next pod too early.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: clients, path: "/ready?strict=true" }
            timeoutSeconds: 3
            periodSeconds: 2
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          # No CPU limit, because a throttled leader delays every write. The store takes a quarter of the memory limit.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/eraft }
            - { name: nodes, mountPath: /etc/eraft/nodes, readOnly: true }
            - { name: secrets, mountPath: /etc/eraft/secrets, readOnly: true }
      volumes:
        - { name: nodes, configMap: { name: shop-joined } }
        - { name: secrets, secret: { secretName: shop-eraft, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: shop }
