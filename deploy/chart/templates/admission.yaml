{{- if .Values.admissionPolicy }}
# RBAC grants access to pods and Secrets by kind. With a stolen operator token, an attacker could take
# over the cluster through a privileged pod or another service account's Secret. This policy restricts
# writes to the objects that the operator manages. It does not restrict reads.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ .Release.Namespace }}-backlot-operator
spec:
  failurePolicy: Fail
  matchConditions:
    - name: operators-account
      expression: >-
        request.userInfo.username ==
        'system:serviceaccount:{{ .Release.Namespace }}:backlot-operator'
  matchConstraints:
    resourceRules:
      - operations: [CREATE, UPDATE, DELETE]
        apiGroups: ["", cert-manager.io, discovery.k8s.io, gateway.networking.k8s.io, networking.k8s.io, policy, snapshot.storage.k8s.io]
        apiVersions: ["*"]
        resources:
          - certificaterequests
          - endpointslices
          - networkpolicies
          - persistentvolumeclaims
          - persistentvolumes
          - poddisruptionbudgets
          - pods
          - pods/resize
          - secrets
          - services
          - tlsroutes
          - volumesnapshots
      - operations: [CREATE, UPDATE, DELETE]
        apiGroups: [backlot.dev]
        apiVersions: ["*"]
        resources: [databases]
      - operations: [UPDATE]
        apiGroups: [backlot.dev]
        apiVersions: ["*"]
        resources: [databaseaccounts, databaseobjects, databaseoperations, localdatabaselinks]
  variables:
    # The old and new state of a changed object that belongs to a user or to a storage driver.
    - name: foreign
      expression: >-
        request.operation == 'UPDATE' &&
        (request.resource.group == 'backlot.dev' || request.resource.resource == 'persistentvolumes')
          ? [{'was': dyn(oldObject), 'is': dyn(object)}] : []
    # Whether both the old and the new Database are for restore verification.
    - name: verifications
      expression: >-
        [dyn(oldObject), dyn(object)].filter(state,
          request.resource.resource == 'databases' && state != null).map(state,
            state.metadata.?labels[?'backlot.dev/verifies'].hasValue())
    # The object being written, by kind. There is no `object` on deletion and no `oldObject` on creation.
    # Pods are checked on creation only. The checked fields are immutable, and a pod that was admitted under
    # earlier chart values must remain patchable.
    - name: pods
      expression: "request.resource.resource == 'pods' && request.operation == 'CREATE' ? [dyn(object)] : []"
    - name: secrets
      expression: "request.resource.resource == 'secrets' && object != null ? [dyn(object)] : []"
    - name: services
      expression: "request.resource.resource == 'services' && object != null ? [dyn(object)] : []"
    - name: containers
      expression: >-
        variables.pods.map(pod, pod.spec.containers + pod.spec.?initContainers.orValue([]))
    # Whether the Secret requests a DatabaseAccount binding, and only its data changes.
    - name: isLent
      expression: >-
        size(variables.secrets) > 0 && oldObject != null &&
        dyn(oldObject).metadata.?labels[?'backlot.dev/account-namespace'].hasValue() &&
        dyn(oldObject).?immutable == dyn(object).?immutable &&
        ['annotations', 'finalizers', 'labels', 'ownerReferences'].all(field,
          dyn(oldObject).metadata[?field] == dyn(object).metadata[?field])
    # The old and new state of a changed volume.
    - name: volumes
      expression: >-
        request.resource.resource == 'persistentvolumes'
          ? [{'was': dyn(oldObject), 'is': dyn(object)}] : []
  validations:
    # Storage drivers create volumes and set their own labels.
    - message: The operator may change only objects labelled app.kubernetes.io/managed-by=backlot.
      expression: >-
        size(variables.foreign) > 0 || size(variables.verifications) > 0 || variables.isLent ||
        [dyn(oldObject), dyn(object)].all(state, state == null ||
          state.metadata.?labels[?'app.kubernetes.io/managed-by'].orValue('') == 'backlot')
    - message: The operator may create and delete Databases only for restore verification.
      expression: >-
        size(variables.verifications) == 2
          ? variables.verifications[0] == variables.verifications[1] : variables.verifications.all(isVerification, isVerification)
    # The garbage collector deletes an object whose owner does not exist.
    - message: The operator must not change the owners of a user's object, or remove another controller's finalizer.
      expression: >-
        variables.foreign.all(change,
          change.was.metadata.?ownerReferences == change.is.metadata.?ownerReferences &&
          change.was.metadata.?finalizers.orValue([]).all(finalizer,
            finalizer.startsWith('backlot.dev/') || finalizer in change.is.metadata.?finalizers.orValue([])))
    - message: The operator must not change the spec of a user's object. If a webhook changes it, apply the object again.
      # A webhook that adds defaults must not block the removal of a finalizer.
      expression: >-
        size(variables.volumes) > 0 || variables.foreign.all(change, change.was.spec == change.is.spec ||
          has(change.was.metadata.deletionTimestamp) && request.resource.resource != 'localdatabaselinks' &&
            change.was.spec.?deletionPolicy == change.is.spec.?deletionPolicy)
    - message: The operator may change only the reclaim policy of volumes.
      expression: >-
        variables.volumes.all(volume, [volume.was.spec, volume.is.spec].all(spec,
          spec.all(field, field == 'persistentVolumeReclaimPolicy' ||
            volume.was.spec[?field] == volume.is.spec[?field])))
    # With this policy, released volumes would be deleted immediately.
    - message: The operator may stop retaining only bound volumes that it marked as retained.
      expression: >-
        variables.volumes.all(volume,
          volume.is.spec.persistentVolumeReclaimPolicy == volume.was.spec.persistentVolumeReclaimPolicy ||
          volume.is.spec.persistentVolumeReclaimPolicy == 'Retain' ||
          (volume.was.status.phase == 'Bound' &&
            volume.was.metadata.?annotations[?'backlot.dev/retained'].hasValue()))
    - message: The operator may mark a volume as retained only while changing its reclaim policy to Retain.
      expression: >-
        variables.volumes.all(volume,
          !volume.is.metadata.?annotations[?'backlot.dev/retained'].hasValue() ||
          volume.was.metadata.?annotations[?'backlot.dev/retained'].hasValue() ||
          (volume.was.spec.persistentVolumeReclaimPolicy != 'Retain' &&
            volume.is.spec.persistentVolumeReclaimPolicy == 'Retain'))
    - message: The operator may create only Secrets of type Opaque and servicebinding.io/*.
      expression: >-
        variables.secrets.all(secret,
          secret.type == 'Opaque' || secret.type.startsWith('servicebinding.io/'))
    - message: The operator may request only server certificates.
      expression: >-
        request.resource.resource != 'certificaterequests' || object == null ||
        (!dyn(object).spec.?isCA.orValue(false) && dyn(object).spec.usages == ['digital signature', 'server auth'])
    - message: The operator's routes must use the chart's Gateway, and host names and Services of their own namespace.
      expression: >-
        request.resource.resource != 'tlsroutes' || object == null ||
        (dyn(object).spec.hostnames.all(host, host.endsWith('.' + request.namespace + '.{{ .Values.exposure.domain }}')) &&
          {{- with .Values.exposure.gateway }}
          dyn(object).spec.parentRefs.all(parent, parent.name == '{{ .name }}' && parent['namespace'] == '{{ .namespace }}' && parent.port == {{ .port }}) &&
          {{- end }}
          dyn(object).spec.rules.all(rule, rule.backendRefs.all(backend, !backend[?'namespace'].hasValue())))
    - message: The operator's NetworkPolicies may select only the members of a Database.
      expression: >-
        request.resource.resource != 'networkpolicies' || object == null ||
        dyn(object).spec.?podSelector.?matchLabels[?'backlot.dev/cluster-uid'].hasValue() ||
        dyn(object).spec.?podSelector.?matchExpressions.orValue([]).exists(requirement,
          requirement.key == 'backlot.dev/cluster-uid' && requirement.operator == 'In')
    # A Service with externalIPs could intercept traffic to any address.
    - message: The operator's Services must have a type that the chart value exposure allows, and no externalIPs.
      expression: >-
        variables.services.all(service, (!has(service.spec.externalIPs) ||
          oldObject != null && dyn(oldObject).spec.?externalIPs == service.spec.?externalIPs) && service.spec.type in
          {{ toJson (append (ternary .Values.exposure.types list (ne .Values.exposure.domain "")) "ClusterIP") }})
    - message: The operator's pods must not use host namespaces or host ports. Only the Backlot chart value admissionPolicy=false permits it.
      expression: >-
        variables.pods.all(pod, !pod.spec.?hostNetwork.orValue(false) &&
          !pod.spec.?hostPID.orValue(false) && !pod.spec.?hostIPC.orValue(false)) &&
        variables.containers.all(containers, containers.all(container,
          container.?ports.orValue([]).all(port, port.?hostPort.orValue(0) == 0)))
    {{- if not .Values.allow.privilegeEscalation }}
    - message: >-
        The operator's pods must be confined by seccomp, AppArmor and SELinux.
        For injected containers, see the Backlot chart value allow.privilegeEscalation.
      # A pod without a seccomp profile is unconfined on most nodes.
      expression: >-
        variables.pods.all(pod, pod.spec.?securityContext.?seccompProfile.hasValue()) &&
        (variables.containers + variables.pods.map(pod, dyn([pod.spec]))).all(parts, parts.all(part,
          part.?securityContext.?seccompProfile.?type.orValue('') != 'Unconfined' &&
          part.?securityContext.?appArmorProfile.?type.orValue('') != 'Unconfined' &&
          part.?securityContext.?seLinuxOptions.?type.orValue('') in
            ['', 'container_t', 'container_init_t', 'container_kvm_t', 'container_engine_t']))
    {{- if not .Values.allow.capabilities }}
    - message: >-
        The operator's containers must not run as root.
        For injected containers, see the Backlot chart values allow.capabilities and allow.privilegeEscalation.
      expression: >-
        variables.pods.all(pod, pod.spec.?securityContext.?runAsNonRoot.orValue(false)) &&
        variables.containers.all(containers, containers.all(container,
          container.?securityContext.?runAsNonRoot.orValue(true)))
    {{- end }}
    {{- end }}
    - message: >-
        The operator's pods may use only PVC, Secret and emptyDir volumes. If a webhook injects another volume,
        add its type to the Backlot chart value allow.volumeTypes, or a token's audience to allow.tokenAudiences.
      {{- $types := default list .Values.allow.volumeTypes }}
      expression: >-
        variables.pods.all(pod, pod.spec.?volumes.orValue([]).all(volume,
          has(volume.emptyDir) || has(volume.persistentVolumeClaim) || has(volume.secret) ||
          {{- range $types }}
          has(volume.{{ . }}) ||
          {{- end }}
          (has(volume.projected) &&
            volume.projected.sources.all(source, has(source.secret) ||
              source.?configMap.?name.orValue('') == 'kube-root-ca.crt' ||
              {{- range $types }}
              has(source.{{ . }}) ||
              {{- end }}
              {{- with .Values.allow.tokenAudiences }}
              source.?serviceAccountToken.?audience.orValue('') in {{ toJson . }} ||
              {{- end }}
              (pod.spec.?serviceAccountName.orValue('').startsWith('backlot-mover.') &&
                source.?serviceAccountToken.?audience.orValue('').matches(
                  '^(sts[.]amazonaws[.]com$|api://AzureADTokenExchange$|//iam[.]googleapis[.]com/projects/)'))))))
    - message: >-
        The operator's pods must use the configured service account.
        To use one other than default, set the Backlot chart value podDefaults.serviceAccountName.
      expression: >-
        variables.pods.all(pod, (pod.spec.?serviceAccountName.orValue('default') == 'default' ||
            {{- with .Values.podDefaults.serviceAccountName }}
            pod.spec.serviceAccountName == '{{ . }}' ||
            {{- end }}
            (pod.spec.serviceAccountName.startsWith('backlot-mover.') &&
              request.namespace == '{{ .Release.Namespace }}')) &&
          !pod.spec.?automountServiceAccountToken.orValue(true))
    - message: >-
        The operator's containers must be unprivileged.
        For injected containers, see the Backlot chart values allow.capabilities and allow.privilegeEscalation.
      expression: >-
        variables.containers.all(containers, containers.all(container,
          {{- if not .Values.allow.privilegeEscalation }}
          !container.?securityContext.?allowPrivilegeEscalation.orValue(true) &&
          {{- end }}
          !container.?securityContext.?privileged.orValue(false) &&
          container.?securityContext.?capabilities.?add.orValue([]).all(capability,
            capability in {{ default list .Values.allow.capabilities | toJson }})))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ .Release.Namespace }}-backlot-operator
spec:
  policyName: {{ .Release.Namespace }}-backlot-operator
  validationActions: [Deny]
---
# A CRD cannot bound metadata, and the operator keeps these objects in memory. One object with 120,000
# labels took about 18 MiB in each replica.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ .Release.Namespace }}-backlot-metadata
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {operations: [CREATE, UPDATE], apiGroups: [backlot.dev], apiVersions: ["*"], resources: ["*"], scope: Namespaced}
  validations:
    {{- range list "annotations" "finalizers" "labels" "ownerReferences" }}
    - message: "metadata.{{ . }}: at most 256 entries are allowed. Remove some."
      # An object that predates this policy may keep its entries.
      expression: >-
        size(dyn(object).metadata.?{{ . }}.orValue([])) <= 256 || oldObject != null &&
        size(dyn(object).metadata.{{ . }}) <= size(dyn(oldObject).metadata.?{{ . }}.orValue([]))
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ .Release.Namespace }}-backlot-metadata
spec:
  policyName: {{ .Release.Namespace }}-backlot-metadata
  validationActions: [Deny]
{{- end }}
