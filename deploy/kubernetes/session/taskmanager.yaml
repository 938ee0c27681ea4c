# TaskManagers. They dial out to the JobManagers; among each other their executors connect at any port.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: perennial-taskmanager
  labels: {app: perennial, component: taskmanager}
spec:
  replicas: 2
  selector:
    matchLabels: {app: perennial, component: taskmanager}
  template:
    metadata:
      labels: {app: perennial, component: taskmanager}
      annotations:
        # Nodes may be drained and given back although files are there.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
    spec:
      # Its tasks start elsewhere first.
      terminationGracePeriodSeconds: 30
      # A node that is lost: another TaskManager starts after half a minute in place of five.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 9999
        runAsGroup: 9999
        fsGroup: 9999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: taskmanager
          image: perennial:latest
          imagePullPolicy: IfNotPresent
          args: [taskmanager]
          env:
            # Names of pods like these are not in the cluster's name service.
            - name: PERENNIAL__TASKMANAGER__HOST
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: PERENNIAL__TASKMANAGER__RESOURCE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: FLINK_PROPERTIES
              valueFrom: {configMapKeyRef: {name: perennial, key: options.yaml}}
          ports:
            - {name: probes, containerPort: 6122}
            - {name: metrics, containerPort: 9249}
          # The process answers. It does not depend on the JobManagers: their failover must not restart tasks.
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A JobManager has accepted it.
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 2
          # For all jobs on it. With cgroup v2 Kubernetes ends the whole container when one job has used up the limit: kubelet's
          # `singleProcessOOMKill: true` (since 1.32) ends that job's executor alone; else have more and smaller TaskManagers.
          resources:
            # Request three times the state as storage: under disk pressure, pods above their request are evicted first.
            requests: {cpu: 500m, memory: 2Gi, ephemeral-storage: 4Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Artifacts, executors, their output and spilled state.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
