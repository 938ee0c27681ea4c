apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: perennial-jobmanager
spec:
  template:
    spec:
      serviceAccountName: perennial-jobmanager
      automountServiceAccountToken: true
      containers:
        - name: jobmanager
          env:
            - {name: PERENNIAL__RESOURCEMANAGER__PROVIDER__KUBERNETES_DEPLOYMENT, value: perennial-taskmanager}
            - {name: PERENNIAL__SLOTMANAGER__NUMBER_OF_SLOTS__MIN, value: "0"}
            - {name: PERENNIAL__SLOTMANAGER__NUMBER_OF_SLOTS__MAX, value: "32"}
