apiVersion: v1
kind: ServiceAccount
metadata:
  name: perennial-jobmanager
  labels: {app: perennial}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: perennial-jobmanager
  labels: {app: perennial}
rules:
  # Its conditions say why pods are not created.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [perennial-taskmanager], verbs: [get]}
  - {apiGroups: [apps], resources: [deployments/scale], resourceNames: [perennial-taskmanager], verbs: [patch]}
  # To set the deletion cost, so that idle pods go first, and to delete pods that hang. RBAC cannot restrict this by label.
  - {apiGroups: [""], resources: [pods], verbs: [patch, list, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: perennial-jobmanager
  labels: {app: perennial}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: perennial-jobmanager}
subjects:
  - {kind: ServiceAccount, name: perennial-jobmanager}
