package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"strings"
)

// object keeps all fields, so that a comparison detects those that the Database has dropped.
type object = map[string]any

func text(o object, field string) string {
	value, _ := o[field].(string)
	return value
}

// without removes the fields, and the Raft indexes.
func without(o object, fields ...string) object {
	for _, field := range append(fields, "CreateIndex", "ModifyIndex") {
		delete(o, field)
	}
	return o
}

// normalize removes empty fields, which differ between Consul versions.
func normalize(value any) any {
	switch typed := value.(type) {
	case object:
		fields := object{}
		for name, field := range typed {
			labels, _ := field.(object)
			if strings.HasSuffix(name, "Meta") && len(labels) > 0 {
				fields[name] = labels // Empty labels are data.
			} else if field = normalize(field); field != nil {
				fields[name] = field
			}
		}
		if len(fields) > 0 {
			return fields
		}
	case []any:
		if len(typed) > 0 {
			return typed
		}
	default:
		if value != "" && value != false && value != 0.0 {
			return value
		}
	}
	return nil
}

// registry is the data other than keys.
type registry struct {
	// The request bodies that create each object, by a description of the object.
	nodes, services, checks, queries map[string]object
	// agents has the lowercase names of the nodes that run an agent. These are not copied.
	agents   map[string]bool
	queryIDs []string
}

func (c *client) readRegistry(withCatalog, withQueries bool) (r registry, err error) {
	r = registry{nodes: map[string]object{}, services: map[string]object{},
		checks: map[string]object{}, queries: map[string]object{}, agents: map[string]bool{}}
	if withCatalog {
		err = r.readCatalog(c)
	}
	if withQueries && err == nil {
		err = r.readQueries(c)
	}
	return r, err
}

func (r *registry) readCatalog(c *client) error {
	// Nodes come first, so that an agent that joins in between is not mistaken for another node.
	var nodes, checks []object
	if err := c.get("catalog/nodes", &nodes); err != nil {
		return err
	}
	if err := c.get("health/state/any", &checks); err != nil {
		return err
	}
	for _, check := range checks {
		if text(check, "CheckID") == "serfHealth" {
			r.agents[strings.ToLower(text(check, "Node"))] = true
		}
	}
	for _, check := range checks {
		if node := text(check, "Node"); !r.agents[strings.ToLower(node)] {
			name := fmt.Sprintf("check %q of node %q", check["CheckID"], node)
			check = without(check, "ServiceName", "ServiceTags") // derived from the service
			r.checks[name] = object{"Node": node, "SkipNodeUpdate": true, "Check": check}
		}
	}
	for _, node := range nodes {
		if name := text(node, "Node"); name != "" && !r.agents[strings.ToLower(name)] {
			node["NodeMeta"] = node["Meta"]
			r.nodes[fmt.Sprintf("node %q", name)] = without(node, "Meta", "Datacenter")
			if err := r.readServices(c, name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *registry) readServices(c *client, node string) error {
	var list struct{ Services []object }
	err := c.get("catalog/node-services/"+url.PathEscape(node), &list)
	for _, service := range list.Services {
		name := fmt.Sprintf("service %q of node %q", service["ID"], node)
		r.services[name] = object{"Node": node, "SkipNodeUpdate": true, "Service": without(service)}
	}
	return err
}

// readQueries skips queries that end with a session. All others have a unique name.
func (r *registry) readQueries(c *client) error {
	var queries []object
	err := c.get("query", &queries)
	for _, query := range queries {
		if text(query, "Session") == "" {
			r.queryIDs = append(r.queryIDs, text(query, "ID"))
			name := fmt.Sprintf("prepared query %q", query["Name"])
			r.queries[name] = without(query, "ID", "Token")
		}
	}
	return err
}

func (r registry) objects() map[string]object {
	all := map[string]object{}
	for _, kind := range []map[string]object{r.nodes, r.services, r.checks, r.queries} {
		maps.Copy(all, kind)
	}
	return all
}

// difference describes an object that differs, or returns "".
func (r registry) difference(other registry) string {
	left, right := r.objects(), other.objects()
	for _, side := range []map[string]object{left, right} {
		for name := range side {
			if !reflect.DeepEqual(normalize(left[name]), normalize(right[name])) {
				return name
			}
		}
	}
	return ""
}

func (t *target) clearRegistry() error {
	old, err := t.readRegistry(true, true)
	if err != nil {
		return err
	}
	for _, node := range old.nodes {
		body := object{"Node": node["Node"]}
		if err := t.change(http.MethodPut, "catalog/deregister", body); err != nil {
			return err
		}
	}
	for _, id := range old.queryIDs {
		if err := t.change(http.MethodDelete, "query/"+id, nil); err != nil {
			return err
		}
	}
	return nil
}

func (t *target) copyRegistry(r registry) error {
	const advice = "Change or remove it at the source, or use the source's Consul version"
	kinds := []struct {
		method, path string
		bodies       map[string]object
	}{
		{http.MethodPut, "catalog/register", r.nodes},
		{http.MethodPut, "catalog/register", r.services},
		{http.MethodPut, "catalog/register", r.checks},
		{http.MethodPost, "query", r.queries},
	}
	for _, kind := range kinds {
		for name, body := range kind.bodies {
			if err := t.change(kind.method, kind.path, normalize(body)); err != nil {
				return fmt.Errorf("cannot copy %s: %w. %s", name, err, advice)
			}
		}
	}
	copied, err := t.readRegistry(true, true)
	if name := r.difference(copied); err == nil && name != "" {
		return fmt.Errorf("the copy of %s differs. %s", name, advice)
	}
	return err
}
