# Three JobManagers, one on each node. Each has a volume of its own, with its copy of the metadata and of the jobs' checkpoints.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../session, service.yaml]
images:
  # What the nodes pull, such as registry.example.com/perennial.
  - {name: perennial, newName: perennial, newTag: latest}
replicas:
  - {name: perennial-jobmanager, count: 3}
patches:
  - path: jobmanager.yaml
replacements:
  - source: {kind: StatefulSet, name: perennial-jobmanager, fieldPath: spec.replicas}
    targets:
      - select: {kind: StatefulSet, name: perennial-jobmanager}
        fieldPaths: ['spec.template.spec.containers.[name=jobmanager].env.[name=REPLICAS].value']
configMapGenerator:
  - {name: perennial, behavior: replace, files: [options.yaml]}
