# The addresses of the JobManagers that are ready and not being deleted, for jobmanager.yaml.
apiVersion: v1
kind: Service
metadata:
  name: perennial-jobmanager-ready
  labels: {app: perennial, component: jobmanager}
spec:
  clusterIP: None
  selector: {app: perennial, component: jobmanager}
  ports:
    - {name: rpc, port: 6123, targetPort: rpc}
