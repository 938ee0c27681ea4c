# Three JobManagers whose leader scales the TaskManagers. Options of all processes are in ../ha/options.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../ha, rbac.yaml]
images:
  # What the nodes pull, such as registry.example.com/perennial.
  - {name: perennial, newName: perennial, newTag: latest}
patches:
  - path: jobmanager.yaml
  # Otherwise every `kubectl apply` would overwrite the leader's number.
  - patch: '[{"op": "remove", "path": "/spec/replicas"}]'
    target: {kind: Deployment, name: perennial-taskmanager}
