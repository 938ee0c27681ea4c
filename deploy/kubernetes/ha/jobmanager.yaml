# A rollout deletes a pod even while another one is down, and disruption budgets do not apply to it. So a JobManager that is asked to
# stop keeps serving until a majority is ready without it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: perennial-jobmanager
spec:
  template:
    spec:
      # The longest wait for another JobManager to return.
      terminationGracePeriodSeconds: 86400
      containers:
        - name: jobmanager
          env:
            # Kustomize copies the number of replicas here.
            - {name: REPLICAS, value: '3'}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    # DNS lags behind the pods, so each address is tried too.
                    count_ready() {
                      local type=A address
                      [[ $POD_IP != *:* ]] || type=AAAA
                      for address in $(nslookup -type=$type perennial-jobmanager-ready | awk '/^Name:/ { getline; print $2 }'); do
                        [[ $address != "$POD_IP" ]] && timeout 1 bash -c ": </dev/tcp/$address/6123" && echo "$address"
                      done | wc -l
                    }
                    # If no other pod is ready, the quorum is lost already, or all pods are being deleted. A failed lookup
                    # counts none too, so that has to be seen several times in a row.
                    empty=0
                    while ready=$(count_ready) && ((ready <= REPLICAS / 2 && empty < 3)); do
                      empty=$((ready == 0 ? empty + 1 : 0))
                      sleep 1
                    done
