package main

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

const (
	managementPolicy = "00000000-0000-0000-0000-000000000001"
	anonymousToken   = "00000000-0000-0000-0000-000000000002"
	// Memory that an empty member needs, and that each key needs besides its content.
	baseMemory, memoryPerKey = 128 << 20, 512
	omitAdvice               = "To import without them, set the key parts of the source's " +
		"Secret to keys,catalog,queries"
)

var configKinds = strings.Fields(`api-gateway control-plane-request-limit exported-services
	file-system-certificate http-route ingress-gateway inline-certificate jwt-provider mesh
	proxy-defaults sameness-group service-defaults service-intentions service-resolver
	service-router service-splitter tcp-route terminating-gateway`)

// selection returns the parts that the user has chosen. If it is empty, nothing may be left out.
func selection() []string { return strings.Fields(strings.ReplaceAll(param("PARTS"), ",", " ")) }

func isSelected(part string) bool {
	return len(selection()) == 0 || slices.Contains(selection(), part)
}

func connectSource() (*client, error) {
	for _, part := range selection() {
		if !slices.Contains([]string{"keys", "catalog", "queries"}, part) {
			return nil, fmt.Errorf("the key parts of the source's Secret contains %q. "+
				"Use keys, catalog or queries", part)
		}
	}
	token, tokenErr := readSecret("import/password")
	config, tlsErr := sourceTLS()
	if err := errors.Join(tokenErr, tlsErr); err != nil {
		return nil, err
	}
	source := &client{http: newHTTPClient(config), url: sourceURL(), token: token}
	var self struct {
		AccessorID      string
		Policies, Roles []struct{ ID string }
	}
	err := source.get("acl/token/self", &self)
	switch {
	case hasStatus(err, http.StatusUnauthorized) && strings.Contains(err.Error(), "disabled"):
		return source, nil
	case err != nil:
		return nil, fmt.Errorf("cannot log in to the source: %w. Check the source's Secret, whose "+
			"password must be an ACL token", err)
	case token == "" || self.AccessorID == anonymousToken:
		return nil, errors.New("the source hides data from anonymous requests without an error. " +
			"Set the password in the source's Secret to an ACL token")
	case len(self.Roles) == 0 && len(self.Policies) == 1 && self.Policies[0].ID == managementPolicy:
		return source, nil
	}
	return source, requireFilterReports(source)
}

// requireFilterReports fails unless the source reports results that ACLs have removed.
func requireFilterReports(source *client) error {
	var agent struct{ Config struct{ Version string } }
	if err := source.get("agent/self", &agent); err != nil {
		return fmt.Errorf("cannot read the source's version: %w. Grant the token agent:read", err)
	}
	version := make([]int, 2)
	_, _ = fmt.Sscanf(agent.Config.Version, "%d.%d", &version[0], &version[1])
	if slices.Compare(version, []int{1, 11}) < 0 {
		return fmt.Errorf("the source's Consul %q does not report data that ACLs hide. Use a "+
			"token with only the policy global-management", agent.Config.Version)
	}
	return nil
}

// observation changes with each write to the selected data.
type observation struct {
	registry
	keysIndex string
}

func observe(source *client) (o observation, err error) {
	o.registry, err = source.readRegistry(isSelected("catalog"), isSelected("queries"))
	if err == nil && isSelected("keys") {
		if _, o.keysIndex, err = source.listKeys(); err == nil && o.keysIndex == "" {
			err = errors.New("the source sends no X-Consul-Index. Connect without a proxy")
		}
	}
	return o, err
}

func (o observation) requireUnchanged(source *client) error {
	now, err := observe(source)
	if err != nil {
		return err
	}
	if now.keysIndex != o.keysIndex {
		return sourceChanged("a key")
	}
	if name := o.difference(now.registry); name != "" {
		return sourceChanged(name)
	}
	return nil
}

// keyUsage checks that keys fit in the Database.
type keyUsage struct {
	maxValueBytes          int
	maxBytes, bytes, count int64
}

func (t *target) newKeyUsage() (*keyUsage, error) {
	var agent struct{ DebugConfig struct{ KVMaxValueSize int } }
	err := t.admin.get("agent/self", &agent)
	memory, volume := resourceLimit("DB_MEMORY_BYTES"), resourceLimit("DB_VOLUME_BYTES_DATA")
	maxBytes := min((memory-baseMemory)/3, volume/4)
	return &keyUsage{maxValueBytes: agent.DebugConfig.KVMaxValueSize, maxBytes: maxBytes}, err
}

func (u *keyUsage) add(e entry) error {
	u.count++
	u.bytes += int64(e.size())
	switch {
	case e.Key == stateKey:
		return errors.New("the source has an unfinished import. Complete that import first")
	case len(e.Value) > u.maxValueBytes:
		return fmt.Errorf("key %q is too large. Set limits.kv_max_value_size in spec.config to "+
			"%d or more", e.Key, len(e.Value))
	case u.bytes+u.count*memoryPerKey > u.maxBytes:
		return fmt.Errorf("the source's keys exceed %dMi. Increase spec.resources.limits.memory "+
			"and spec.storage.size by four times the excess", u.maxBytes>>20)
	}
	return nil
}

// rejectUnsupported finds data that the Database cannot serve.
func rejectUnsupported(source *client) error {
	for _, kind := range configKinds {
		var entries []object
		err := source.get("config/"+kind, &entries)
		if err != nil && !strings.Contains(err.Error(), "invalid config entry kind") {
			return fmt.Errorf("cannot list the config entries: %w. %s", err, omitAdvice)
		}
		if len(entries) > 0 {
			return fmt.Errorf("the source has config entries such as %s %q, but the Database has "+
				"no service mesh. %s", kind, entries[0]["Name"], omitAdvice)
		}
	}
	err := source.get("namespaces", nil)
	if hasStatus(err, http.StatusNotFound) {
		return nil
	}
	return errors.Join(err, errors.New("the source may have other namespaces and partitions, "+
		"which cannot be imported. "+omitAdvice))
}

func (t *target) inspectSource(report *output) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	now, err := observe(source)
	if err != nil {
		return err
	}
	return t.inspect(source, now.registry, report)
}

func (t *target) inspect(source *client, r registry, report *output) error {
	own, registryErr := t.readRegistry(true, false)
	usage, usageErr := t.newKeyUsage()
	if err := errors.Join(registryErr, usageErr); err != nil {
		return err
	}
	var blockers []error
	if len(selection()) == 0 {
		blockers = append(blockers, rejectUnsupported(source))
	} else {
		report.warn("only these parts are imported: %s", param("PARTS"))
	}
	if isSelected("keys") {
		_, err := source.readKeys(usage.add)
		blockers, report.TotalBytes = append(blockers, err), usage.bytes
	}
	for name, node := range r.nodes {
		if own.agents[strings.ToLower(text(node, "Node"))] {
			blockers = append(blockers, fmt.Errorf("%s has the name of a member. Rename it at the "+
				"source, or import into a Database with another name", name))
		}
	}
	if len(r.agents) > 0 {
		report.warn("%d nodes run a Consul agent, and are not imported. Applications must "+
			"register the services and checks of these nodes again", len(r.agents))
	}
	if len(r.queries) > 0 {
		report.warn("%d prepared queries get new IDs, and lose any stored token. Call them by "+
			"name, with a token that can read their services", len(r.queries))
	}
	report.warn("sessions are not imported, and their locks must be released before the cutover")
	report.warn("ModifyIndex and LockIndex restart. Restart all clients after the cutover, and " +
		"reset any fencing token that is based on them")
	report.warn("ACL tokens, policies, events, peerings and other datacenters are not imported")
	return errors.Join(blockers...)
}
