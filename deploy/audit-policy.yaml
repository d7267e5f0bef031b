# Pass this file to the API server's --audit-policy-file, or add its rules to your policy (docs/operations/monitoring.md).
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Log changes to these resources. They contain no secrets.
  - level: Request
    verbs: [create, update, patch, delete, deletecollection]
    resources:
      - group: backlot.dev
        resources: [databaseaccounts, databasebackups, backupstores, databaseclasses, databaselinks, databaseobjects, databasequotas, databaserollouts, databases, databases/scale, linkgrants, localdatabaselinks, databaseoperations]
  # Log access to Secrets and pods, without content. Nodes routinely read Secrets for their pods.
  - level: None
    userGroups: [system:nodes]
    verbs: [get, list, watch]
    resources: [{group: "", resources: [secrets]}]
  - level: Metadata
    resources: [{group: "", resources: [secrets, pods/attach, pods/ephemeralcontainers, pods/exec, pods/portforward]}]
