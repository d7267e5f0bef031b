# For the API server's --audit-policy-file, or as rules in the one that you have (docs/operations/monitoring.md).
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Who changed what. None of these holds a secret.
  - level: Request
    verbs: [create, update, patch, delete, deletecollection]
    resources:
      - group: backlot.dev
        resources: [databaseaccounts, databasebackups, backupstores, databaseclasses, databaselinks, databaseobjects, databases, databases/scale, linkgrants, localdatabaselinks, databaseoperations]
  # Who read or changed a Secret or entered a pod, and never the content. Nodes read Secrets for their pods.
  - level: None
    userGroups: [system:nodes]
    verbs: [get, list, watch]
    resources: [{group: "", resources: [secrets]}]
  - level: Metadata
    resources: [{group: "", resources: [secrets, pods/attach, pods/ephemeralcontainers, pods/exec, pods/portforward]}]
