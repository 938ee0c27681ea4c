# JobManagers, each with a volume of its own for metadata and checkpoints.
apiVersion: v1
kind: Service
metadata:
  name: perennial-jobmanager
  labels: {app: perennial, component: jobmanager}
spec:
  # The names of the pods. They have to find each other before any of them can be ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: perennial, component: jobmanager}
  ports:
    - {name: rpc, port: 6123, targetPort: rpc}
    - {name: rest, port: 8081, targetPort: rest}
---
# REST and clients, at whichever JobManager is ready: all of them answer everything.
apiVersion: v1
kind: Service
metadata:
  name: perennial-rest
  labels: {app: perennial, component: jobmanager}
spec:
  selector: {app: perennial, component: jobmanager}
  ports:
    - {name: rest, port: 8081, targetPort: rest}
---
# The same for people, also while there is no quorum and so no pod is ready. The web UI then shows what a JobManager knew last.
apiVersion: v1
kind: Service
metadata:
  name: perennial-ui
  labels: {app: perennial, component: jobmanager}
spec:
  publishNotReadyAddresses: true
  selector: {app: perennial, component: jobmanager}
  ports:
    - {name: rest, port: 8081, targetPort: rest}
---
# Never two of them away at once on purpose.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: perennial-jobmanager
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: perennial, component: jobmanager}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: perennial-jobmanager
  labels: {app: perennial, component: jobmanager}
spec:
  replicas: 1
  serviceName: perennial-jobmanager
  # Several need each other to found their group, so they do not wait for each other. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: perennial, component: jobmanager}
  template:
    metadata:
      labels: {app: perennial, component: jobmanager}
      annotations:
        # Nodes may be drained and given back although files are there.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
    spec:
      # A leader hands over within milliseconds; the rest is for requests under way.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 9999
        runAsGroup: 9999
        fsGroup: 9999
        # Otherwise every start changes the owner of every checkpoint file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # One on each node, so that a lost node leaves a quorum. Where there is one node only, all three start there.
          whenUnsatisfiable: DoNotSchedule
          # A tainted node, such as the control plane, would otherwise count as empty and block the second pod on any other.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app: perennial, component: jobmanager}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          # Only a preference: nodes may have no zone.
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app: perennial, component: jobmanager}
      containers:
        - name: jobmanager
          image: perennial:latest
          # Without it, Kubernetes asks a registry for each tag `latest`, also where the image was loaded into the nodes.
          imagePullPolicy: IfNotPresent
          args: [jobmanager]
          env:
            - name: PERENNIAL__JOBMANAGER__RESOURCE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: PERENNIAL__JOBMANAGER__RPC__ADDRESS
              value: $(PERENNIAL__JOBMANAGER__RESOURCE_ID).perennial-jobmanager
            - name: FLINK_PROPERTIES
              valueFrom: {configMapKeyRef: {name: perennial, key: options.yaml}}
          ports:
            - {name: rpc, containerPort: 6123}
            - {name: rest, containerPort: 8081}
            - {name: metrics, containerPort: 9249}
          # The process answers. It does not depend on a quorum: a partition must not restart every JobManager.
          # With TLS (security.ssl.dir) each httpGet needs `scheme: HTTPS`. Where clients need certificates, kubelet has none: take
          # `tcpSocket: {port: rest}`, and for readiness `exec: {command: [perennial, health]}`.
          startupProbe:
            httpGet: {path: /livez, port: rest}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: rest}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # It knows a leader, or there is no cluster yet.
          readinessProbe:
            httpGet: {path: /readyz, port: rest}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 256Mi, ephemeral-storage: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Metadata, and checkpoints unless they go to another place.
            - {name: metadata, mountPath: /data}
            # The root is read-only.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: metadata
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
