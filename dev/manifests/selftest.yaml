# What `cargo xtask cluster selftest` runs: three pods under the strictest security, one per zone, each with a volume.
# IMAGE is replaced by the image of dev/pod.
apiVersion: v1
kind: Service
metadata: { name: member }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: member }
  ports: [{ port: 8080 }]
---
apiVersion: v1
kind: Service
metadata: { name: members }
spec:
  selector: { app: member }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: member }
spec:
  serviceName: member
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: member } }
  template:
    metadata: { labels: { app: member } }
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      tolerations:
        # Do not evict pods from an unreachable node: the test expects them to recover there.
        - { key: node.kubernetes.io/unreachable, operator: Exists }
        - { key: node.kubernetes.io/not-ready, operator: Exists }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector: { matchLabels: { app: member } }
      containers:
        - name: pod
          image: IMAGE
          args: [serve, ":8080"]
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          readinessProbe: { httpGet: { port: 8080, path: / }, periodSeconds: 1 }
          resources: { requests: { cpu: 10m, memory: 16Mi }, limits: { memory: 64Mi } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: memory, mountPath: /tmp }
      volumes:
        - { name: memory, emptyDir: { medium: Memory, sizeLimit: 16Mi } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 400Mi } }
