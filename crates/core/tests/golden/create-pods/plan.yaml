records:
- 'data-0: bootstrapped false, bootstrap member none, leader none in epoch 0'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
- orders-2 new incarnation - engineId -
activities:
- 'Working Creating: creating keys, volumes and members'
writes:
- create Pod orders-0
- create Pod orders-1
- create Pod orders-2
view:
- 'data-0: bootstrapped false, bootstrap member none, leader none, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `` incarnation ``
- orders-1 new at `` incarnation ``
- orders-2 new at `` incarnation ``
objects:
  Pod orders-0:
    apiVersion: v1
    kind: Pod
    metadata:
      annotations:
        backlot.dev/agent: registry.example/agent:1
        backlot.dev/inherited: '{"labels":{"istio.io/dataplane-mode":"none"}}'
        linkerd.io/inject: disabled
        sidecar.istio.io/inject: 'false'
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/instance: orders
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        app.kubernetes.io/version: 1.2.3
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '0'
        backlot.dev/revision: '1'
        backlot.dev/shard: '0'
        istio.io/dataplane-mode: none
      name: orders-0
      namespace: default
      ownerReferences:
      - apiVersion: backlot.dev/v1beta1
        blockOwnerDeletion: false
        controller: true
        kind: Database
        name: orders
        uid: uid-database
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  backlot.dev/cluster-uid: uid-database
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - command:
        - /backlot/agent/backlot-agent
        - supervisor
        env:
        - name: BACKLOT_MEMBER
          value: orders-0
        - name: BACKLOT_DATABASE
          value: orders
        - name: BACKLOT_CLUSTER_UID
          value: uid-database
        - name: BACKLOT_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: BACKLOT_POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: BACKLOT_MEMORY_LIMIT
          valueFrom:
            resourceFieldRef:
              divisor: '1'
              resource: limits.memory
        image: registry.example/acme@sha256:00
        imagePullPolicy: IfNotPresent
        livenessProbe:
          exec:
            command:
            - /backlot/agent/backlot-agent
            - probe
          failureThreshold: 6
          periodSeconds: 20
          timeoutSeconds: 5
        name: engine
        ports:
        - containerPort: 4000
          name: client
          protocol: TCP
        - containerPort: 4001
          name: peer
          protocol: TCP
        - containerPort: 7443
          name: agent
          protocol: TCP
        - containerPort: 7444
          name: agent-metrics
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: agent
            scheme: HTTPS
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
        - mountPath: /backlot/identity
          name: identity
          readOnly: true
        - mountPath: /backlot/credentials
          name: credentials
          readOnly: true
        - mountPath: /run/db
          name: run
        - mountPath: /data
          name: volume-data
      enableServiceLinks: false
      hostname: orders-0
      imagePullSecrets: []
      initContainers:
      - command:
        - /backlot-agent
        - install
        - /backlot/agent
        image: registry.example/agent:1
        imagePullPolicy: IfNotPresent
        name: agent
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
      nodeSelector:
        disk: fast
      restartPolicy: Always
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      subdomain: orders-members
      terminationGracePeriodSeconds: 90
      tolerations: []
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: data
            backlot.dev/cluster-uid: uid-database
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: agent
      - name: identity
        projected:
          sources:
          - secret:
              items:
              - key: ca.crt
                path: ca.crt
              - key: orders-0.crt
                path: tls.crt
              - key: orders-0.key
                path: tls.key
              name: orders-cluster
          - configMap:
              items:
              - key: ca.crt
                path: kubernetes-ca.crt
              name: kube-root-ca.crt
              optional: true
      - name: credentials
        projected:
          sources:
          - secret:
              items:
              - key: secret.app
                path: app/current
              name: orders-cluster
          - secret:
              items:
              - key: secret.app.next
                path: app/next
              - key: secret.app.previous
                path: app/previous
              name: orders-cluster
              optional: true
      - emptyDir:
          medium: Memory
          sizeLimit: 64Mi
        name: run
      - name: volume-data
        persistentVolumeClaim:
          claimName: orders-0
  Pod orders-1:
    apiVersion: v1
    kind: Pod
    metadata:
      annotations:
        backlot.dev/agent: registry.example/agent:1
        backlot.dev/inherited: '{"labels":{"istio.io/dataplane-mode":"none"}}'
        linkerd.io/inject: disabled
        sidecar.istio.io/inject: 'false'
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/instance: orders
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        app.kubernetes.io/version: 1.2.3
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '1'
        backlot.dev/revision: '1'
        backlot.dev/shard: '0'
        istio.io/dataplane-mode: none
      name: orders-1
      namespace: default
      ownerReferences:
      - apiVersion: backlot.dev/v1beta1
        blockOwnerDeletion: false
        controller: true
        kind: Database
        name: orders
        uid: uid-database
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  backlot.dev/cluster-uid: uid-database
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - command:
        - /backlot/agent/backlot-agent
        - supervisor
        env:
        - name: BACKLOT_MEMBER
          value: orders-1
        - name: BACKLOT_DATABASE
          value: orders
        - name: BACKLOT_CLUSTER_UID
          value: uid-database
        - name: BACKLOT_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: BACKLOT_POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: BACKLOT_MEMORY_LIMIT
          valueFrom:
            resourceFieldRef:
              divisor: '1'
              resource: limits.memory
        image: registry.example/acme@sha256:00
        imagePullPolicy: IfNotPresent
        livenessProbe:
          exec:
            command:
            - /backlot/agent/backlot-agent
            - probe
          failureThreshold: 6
          periodSeconds: 20
          timeoutSeconds: 5
        name: engine
        ports:
        - containerPort: 4000
          name: client
          protocol: TCP
        - containerPort: 4001
          name: peer
          protocol: TCP
        - containerPort: 7443
          name: agent
          protocol: TCP
        - containerPort: 7444
          name: agent-metrics
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: agent
            scheme: HTTPS
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
        - mountPath: /backlot/identity
          name: identity
          readOnly: true
        - mountPath: /backlot/credentials
          name: credentials
          readOnly: true
        - mountPath: /run/db
          name: run
        - mountPath: /data
          name: volume-data
      enableServiceLinks: false
      hostname: orders-1
      imagePullSecrets: []
      initContainers:
      - command:
        - /backlot-agent
        - install
        - /backlot/agent
        image: registry.example/agent:1
        imagePullPolicy: IfNotPresent
        name: agent
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
      nodeSelector:
        disk: fast
      restartPolicy: Always
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      subdomain: orders-members
      terminationGracePeriodSeconds: 90
      tolerations: []
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: data
            backlot.dev/cluster-uid: uid-database
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: agent
      - name: identity
        projected:
          sources:
          - secret:
              items:
              - key: ca.crt
                path: ca.crt
              - key: orders-1.crt
                path: tls.crt
              - key: orders-1.key
                path: tls.key
              name: orders-cluster
          - configMap:
              items:
              - key: ca.crt
                path: kubernetes-ca.crt
              name: kube-root-ca.crt
              optional: true
      - name: credentials
        projected:
          sources:
          - secret:
              items:
              - key: secret.app
                path: app/current
              name: orders-cluster
          - secret:
              items:
              - key: secret.app.next
                path: app/next
              - key: secret.app.previous
                path: app/previous
              name: orders-cluster
              optional: true
      - emptyDir:
          medium: Memory
          sizeLimit: 64Mi
        name: run
      - name: volume-data
        persistentVolumeClaim:
          claimName: orders-1
  Pod orders-2:
    apiVersion: v1
    kind: Pod
    metadata:
      annotations:
        backlot.dev/agent: registry.example/agent:1
        backlot.dev/inherited: '{"labels":{"istio.io/dataplane-mode":"none"}}'
        linkerd.io/inject: disabled
        sidecar.istio.io/inject: 'false'
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/instance: orders
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        app.kubernetes.io/version: 1.2.3
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '2'
        backlot.dev/revision: '1'
        backlot.dev/shard: '0'
        istio.io/dataplane-mode: none
      name: orders-2
      namespace: default
      ownerReferences:
      - apiVersion: backlot.dev/v1beta1
        blockOwnerDeletion: false
        controller: true
        kind: Database
        name: orders
        uid: uid-database
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  backlot.dev/cluster-uid: uid-database
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - command:
        - /backlot/agent/backlot-agent
        - supervisor
        env:
        - name: BACKLOT_MEMBER
          value: orders-2
        - name: BACKLOT_DATABASE
          value: orders
        - name: BACKLOT_CLUSTER_UID
          value: uid-database
        - name: BACKLOT_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: BACKLOT_POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: BACKLOT_MEMORY_LIMIT
          valueFrom:
            resourceFieldRef:
              divisor: '1'
              resource: limits.memory
        image: registry.example/acme@sha256:00
        imagePullPolicy: IfNotPresent
        livenessProbe:
          exec:
            command:
            - /backlot/agent/backlot-agent
            - probe
          failureThreshold: 6
          periodSeconds: 20
          timeoutSeconds: 5
        name: engine
        ports:
        - containerPort: 4000
          name: client
          protocol: TCP
        - containerPort: 4001
          name: peer
          protocol: TCP
        - containerPort: 7443
          name: agent
          protocol: TCP
        - containerPort: 7444
          name: agent-metrics
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: agent
            scheme: HTTPS
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
        - mountPath: /backlot/identity
          name: identity
          readOnly: true
        - mountPath: /backlot/credentials
          name: credentials
          readOnly: true
        - mountPath: /run/db
          name: run
        - mountPath: /data
          name: volume-data
      enableServiceLinks: false
      hostname: orders-2
      imagePullSecrets: []
      initContainers:
      - command:
        - /backlot-agent
        - install
        - /backlot/agent
        image: registry.example/agent:1
        imagePullPolicy: IfNotPresent
        name: agent
        resources:
          limits:
            cpu: 500m
            memory: '268435456'
          requests:
            cpu: 500m
            memory: '268435456'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /backlot/agent
          name: agent
      nodeSelector:
        disk: fast
      restartPolicy: Always
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      subdomain: orders-members
      terminationGracePeriodSeconds: 90
      tolerations: []
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: data
            backlot.dev/cluster-uid: uid-database
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: agent
      - name: identity
        projected:
          sources:
          - secret:
              items:
              - key: ca.crt
                path: ca.crt
              - key: orders-2.crt
                path: tls.crt
              - key: orders-2.key
                path: tls.key
              name: orders-cluster
          - configMap:
              items:
              - key: ca.crt
                path: kubernetes-ca.crt
              name: kube-root-ca.crt
              optional: true
      - name: credentials
        projected:
          sources:
          - secret:
              items:
              - key: secret.app
                path: app/current
              name: orders-cluster
          - secret:
              items:
              - key: secret.app.next
                path: app/next
              - key: secret.app.previous
                path: app/previous
              name: orders-cluster
              optional: true
      - emptyDir:
          medium: Memory
          sizeLimit: 64Mi
        name: run
      - name: volume-data
        persistentVolumeClaim:
          claimName: orders-2
