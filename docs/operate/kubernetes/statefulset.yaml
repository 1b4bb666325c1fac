apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: conclave
  namespace: conclave
  labels: { app.kubernetes.io/name: conclave }
spec:
  serviceName: conclave-internal
  replicas: 3
  # All at once: a pod is ready once it is open, and none can be opened before a majority runs.
  podManagementPolicy: Parallel
  # One after the other, each once the one before it is open again: an update waits for the share holders.
  updateStrategy: { type: RollingUpdate }
  selector:
    matchLabels: { app.kubernetes.io/name: conclave }
  template:
    metadata:
      labels: { app.kubernetes.io/name: conclave }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Requests end and the leadership is handed over.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two pods on one machine would fail together, and take the quorum along.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: conclave }
      containers:
        - name: conclave
          image: conclave:latest
          args: ["server", "-config=/etc/conclave/conclave.hcl"]
          env:
            - name: CONCLAVE_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: CONCLAVE_TLS, value: /etc/conclave/tls/$(CONCLAVE_NODE_ID) }
          ports:
            - { name: api, containerPort: 8200 }
            - { name: cluster, containerPort: 8201 }
          # A large log is checked before the node answers: ten minutes at most.
          startupProbe:
            httpGet: { path: "/v1/sys/health?standbyok=true&sealedcode=200&uninitcode=200&haunhealthycode=200", port: api, scheme: HTTPS }
            periodSeconds: 5
            failureThreshold: 120
          # Alive is what answers, sealed or not: a restart opens nothing, it only seals.
          livenessProbe:
            httpGet: { path: "/v1/sys/health?standbyok=true&sealedcode=200&uninitcode=200&haunhealthycode=200", port: api, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A node is ready when it is unsealed and reaches the leader. Do not add standbyok: it would pass a node that has no leader.
          readinessProbe:
            httpGet: { path: "/v1/sys/health", port: api, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          volumeMounts:
            - { name: config, mountPath: /etc/conclave/conclave.hcl, subPath: conclave.hcl, readOnly: true }
            # Whole: Kubernetes renews no mount of a part, and empties it when the Secret is replaced.
            - { name: tls, mountPath: /etc/conclave/tls, readOnly: true }
            - { name: data, mountPath: /var/lib/conclave }
            - { name: backups, mountPath: /var/backups/conclave }
      volumes:
        - name: config
          configMap: { name: conclave }
        - name: tls
          secret:
            secretName: conclave-tls
            defaultMode: 0440
            items:
              - { key: ca.pem, path: conclave-0/ca.pem }
              - { key: conclave-0.pem, path: conclave-0/node.pem }
              - { key: conclave-0-key.pem, path: conclave-0/node-key.pem }
              - { key: ca.pem, path: conclave-1/ca.pem }
              - { key: conclave-1.pem, path: conclave-1/node.pem }
              - { key: conclave-1-key.pem, path: conclave-1/node-key.pem }
              - { key: ca.pem, path: conclave-2/ca.pem }
              - { key: conclave-2.pem, path: conclave-2/node.pem }
              - { key: conclave-2-key.pem, path: conclave-2/node-key.pem }
  # Kept when the StatefulSet is deleted or made smaller: a node's name and its data belong together.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: { app.kubernetes.io/name: conclave }
      spec:
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 10Gi } }
    # Scheduled snapshots: a class of another failure domain than the data's is worth its price.
    - metadata:
        name: backups
        labels: { app.kubernetes.io/name: conclave }
      spec:
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 20Gi } }
