# Values for development on one machine: see README.md. Never use them in production, because the token is public.
replicas: 1
# Lets any number of replicas share the machine.
topologySpread:
  hostname: ScheduleAnyway

resources:
  requests:
    cpu: 50m
    memory: 128Mi

# Each rebuild restarts the pods, and no load balancer has to notice that first.
preStopSleepSeconds: 0
minReadySeconds: 0
startupProbe:
  periodSeconds: 1
  failureThreshold: 300

# An unoptimized server that shares its machine with a compiler can miss the default timeouts.
electionTimeout: 1s

# Each session starts without data.
persistence:
  size: 1Gi
  whenDeleted: Delete
  whenScaled: Delete

options:
  log-format: human

access:
  # The hash of the token in the file `token`.
  rules: |
    [[caller]]
    name = "developer"
    tokens = ["sha256:48a12090a8614fad48f483a118f8072f36f416def8554a7e199f273dac9857ae"]
    may = [{ roles = ["admin"], queues = ["*"] }]

settings:
  queue:
    greetings:
      max-attempts: 5
      retention: 1h
