# Values that take the other branch of each choice in the chart.
image: {repository: localhost/other, tag: "1.10", pullPolicy: Never, pullSecrets: [{name: pull}]}
options: {rpc.max-message-size: 33554432, security.trust-own-user: true, events.dir: "/tmp/a: \"b\" #c"}
env: [{name: BOTH, value: "1"}]
envFrom: [{secretRef: {name: storage}}]
volumes: [{name: extra, configMap: {name: extra}}]
volumeMounts: [{name: extra, mountPath: /extra}]
zones: {names: ["1", Rack_2.b], topologyKey: example.org/rack, createClusterRole: false}
coordinator:
  replicas: 5
  antiAffinity: preferred
  storage: {size: 1.5Ti, className: fast}
  options: {restart-strategy.exponential-delay.jitter-factor: 0.25, execution.checkpointing.dir: /shared/own}
  podLabels: {team: "7"}
  podAnnotations: {note: "true"}
  nodeSelector: {disk: ssd}
  tolerations: [{key: dedicated, operator: Exists}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: Exists}]}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}}]
  priorityClassName: system-cluster-critical
taskmanager:
  replicas: 0
  drainSeconds: 1000000
  imageTag: older
  options: {security.trust-own-user: false}
  env: [{name: OWN, value: "2"}]
  dataVolume:
    ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 9Gi}}}}}
shared: {existingClaim: files}
service: {type: LoadBalancer, annotations: {note: "1"}, alternativeNames: [streams.example]}
existingSecrets: {coordinator: c, taskmanager: t, admin: a}
podMonitor: {secret: metrics, labels: {release: prometheus}}
serviceAccount: {existingName: own}
podSecurityContext: {runAsUser: 1000680000, fsGroup: 1000680000}
clusterDomain: east.example
