# Upgrades many Databases in waves. Apply it in the hub cluster.
apiVersion: backlot.dev/v1beta1
kind: DatabaseRollout
metadata:
  name: kafka-4.4
spec:
  selector: {className: kafka, versionBelow: "4.4"}
  change: {version: "4.4"} # A completed upgrade from 4.3 cannot be rolled back.
  canaries: {count: 2, pauseAfter: true} # Set pauseAfter to false to continue after the canaries.
  maxConcurrent: {total: 10, perNamespace: 1}
  soak: 15m # How long the updated Databases must stay healthy after each wave.
  paused: true # Review the selected Databases, then set this to false.
