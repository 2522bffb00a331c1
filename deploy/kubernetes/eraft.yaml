# Three nodes with TLS and access control, for Kubernetes 1.31 or newer. Requires a Secret named "eraft". See
# docs/how-to/deploy/kubernetes.md.

# join.sh stores the configuration files of pods that joined later here, so that applying this manifest again keeps them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: eraft-joined
---
# The configuration files of the first three nodes. With mustExist, a pod refuses to start on an empty volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: eraft
data:
  eraft-1.json: |
    {
      "id": 1,
      "mustExist": true,
      "peers": "1=eraft-1.eraft:2470,2=eraft-2.eraft:2470,3=eraft-3.eraft:2470",
      "tlsCert": "/etc/eraft/secrets/node-1.crt",
      "tlsKey": "/etc/eraft/secrets/node-1.key"
    }
  eraft-2.json: |
    {
      "id": 2,
      "mustExist": true,
      "peers": "1=eraft-1.eraft:2470,2=eraft-2.eraft:2470,3=eraft-3.eraft:2470",
      "tlsCert": "/etc/eraft/secrets/node-2.crt",
      "tlsKey": "/etc/eraft/secrets/node-2.key"
    }
  eraft-3.json: |
    {
      "id": 3,
      "mustExist": true,
      "peers": "1=eraft-1.eraft:2470,2=eraft-2.eraft:2470,3=eraft-3.eraft:2470",
      "tlsCert": "/etc/eraft/secrets/node-3.crt",
      "tlsKey": "/etc/eraft/secrets/node-3.key"
    }
---
apiVersion: v1
kind: Service
metadata:
  name: eraft
spec:
  clusterIP: None
  # Nodes become ready only after they have connected to each other, so DNS must list them before that. A pod
  # that is unready because of a full disk must also stay reachable, for reads and deletions.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: eraft }
  ports:
    - { name: clients, port: 2460 }
    - { name: peers, port: 2470 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: eraft
spec:
  serviceName: eraft
  replicas: 3
  ordinals: { start: 1 }
  # The first pod cannot become ready without the others. Rolling updates still proceed one pod at a time.
  podManagementPolicy: Parallel
  # A node must stay ready for this long before a rolling update stops the next pod.
  minReadySeconds: 30
  selector:
    matchLabels: { app.kubernetes.io/name: eraft }
  template:
    metadata:
      labels: { app.kubernetes.io/name: eraft }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Remove this rule to run on fewer than three machines, for testing.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: eraft }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: eraft }
      containers:
        - name: eraft
          image: registry.example.com/eraft:0.1.0
          args:
            - serve
            - --config=/etc/eraft/nodes/$(POD).json
            - --advertise=$(POD).eraft.$(NAMESPACE).svc:2460
            # The fully qualified name resolves through the pod's /etc/hosts. DNS may still return the pod's previous
            # address.
            - --peer-listen=$(POD).eraft.$(NAMESPACE).svc.cluster.local:2470
            - --labels=zone=$(ZONE)
            - --auth
            - --root-token-file=/etc/eraft/secrets/root.token
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # Kubernetes 1.35 and newer copy this label from the worker. Without it, the node has no zone.
            - { name: ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
            # This ConfigMap exists only during the first start of the cluster.
            - name: ERAFT_MUST_EXIST
              valueFrom: { configMapKeyRef: { name: eraft-bootstrap, key: mustExist, optional: true } }
            - { name: ERAFT_TLS_CA, value: /etc/eraft/secrets/ca.crt }
          ports:
            - { name: clients, containerPort: 2460 }
            - { name: peers, containerPort: 2470 }
          # /health does not require a leader, and also responds during recovery at startup.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: clients, path: /health }
            timeoutSeconds: 5
            failureThreshold: 6
          # The strict check fails on a node that cannot replicate, so the disruption budget protects the other pods.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: clients, path: "/ready?strict=true" }
            timeoutSeconds: 3
            periodSeconds: 2
          # No CPU limit, because a throttled leader delays every write.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/eraft }
            - { name: nodes, mountPath: /etc/eraft/nodes, readOnly: true }
            - { name: secrets, mountPath: /etc/eraft/secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp } # for eraft restore and eraft backup verify
      volumes:
        # A file of the second source replaces the one of the same name in the first.
        - name: nodes
          projected:
            sources: [{ configMap: { name: eraft } }, { configMap: { name: eraft-joined } }]
        - { name: secrets, secret: { secretName: eraft, defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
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
  name: eraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: eraft }
---
# Only eraft pods may connect to the peer port. Applications and Prometheus need the label eraft-client=true.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: eraft
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: eraft }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 2460 }]
      from:
        - namespaceSelector: {}
          podSelector:
            matchLabels: { eraft-client: "true" }
    - ports: [{ port: 2460 }, { port: 2470 }]
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: eraft }
