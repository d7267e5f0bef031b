package main

import (
	"errors"
	"net/http"
	"slices"
	"time"
)

const (
	targetURL    = "http://127.0.0.1:8500"
	stateKey     = ".backlot-import"
	openedPolicy = "backlot-import-opened"
)

// target writes the source's data with the binding's token.
type target struct {
	*client
	admin *client
	// state is the state key as this call last read or wrote it.
	state entry
}

type policy struct{ Name string }

func connectTarget() (database, error) {
	app, appErr := readSecret("app/current")
	admin, adminErr := readSecret("admin/current")
	return &target{
		client: &client{http: newHTTPClient(nil), url: targetURL, token: app},
		admin:  &client{http: newHTTPClient(nil), url: targetURL, token: admin},
	}, errors.Join(appErr, adminErr)
}

// commit applies the operations unless another call has changed the state key.
func (t *target) commit(operations ...entry) error {
	condition := entry{Verb: "check-index", Key: stateKey, Index: t.state.ModifyIndex}
	if condition.Index == 0 {
		condition.Verb = "check-not-exists"
	}
	results, err := t.transact(append([]entry{condition}, operations...)...)
	for _, result := range results {
		if result.Key == stateKey {
			t.state.ModifyIndex = result.ModifyIndex
		}
	}
	if hasStatus(err, http.StatusConflict) {
		return errors.Join(errSuperseded, err)
	}
	return err
}

// change checks the state key, and then sends a request that is not part of a transaction.
func (t *target) change(method, path string, body any) error {
	if err := t.commit(); err != nil {
		return err
	}
	return t.write(method, path, body, nil)
}

func (t *target) readState() (string, error) {
	entries, err := t.readBatch([]string{stateKey})
	if len(entries) > 0 {
		t.state = entries[0]
	}
	return string(t.state.Value), err
}

func (t *target) writeState(state string) error {
	t.state.Value = []byte(state)
	if state == "" {
		return t.commit(entry{Verb: "delete", Key: stateKey})
	}
	return t.commit(entry{Verb: "set", Key: stateKey, Value: t.state.Value})
}

func (t *target) isEmpty() (bool, error) {
	names, _, keysErr := t.listKeys()
	own, registryErr := t.readRegistry(true, true)
	return len(names)+len(own.objects()) == 0, errors.Join(keysErr, registryErr)
}

func (t *target) isOpened() (bool, error) {
	var policies []policy
	err := t.admin.get("acl/policies", &policies)
	return slices.Contains(policies, policy{openedPolicy}), err
}

func (t *target) markOpened() error {
	if isOpened, err := t.isOpened(); isOpened || err != nil {
		return err
	}
	return t.admin.write(http.MethodPut, "acl/policy", policy{openedPolicy}, nil)
}

// clear deletes an earlier copy.
func (t *target) clear() error {
	keepState := entry{Verb: "set", Key: stateKey, Value: t.state.Value}
	if err := t.commit(entry{Verb: "delete-tree"}, keepState); err != nil {
		return err
	}
	return t.clearRegistry()
}

func (t *target) copySource() error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	start, err := observe(source)
	if err != nil {
		return err
	}
	var report output
	if err := t.inspect(source, start.registry, &report); err != nil {
		return err
	}
	time.Sleep(quietPeriod)
	if err := start.requireUnchanged(source); err != nil {
		return err
	}
	if err := t.clear(); err != nil {
		return err
	}
	if isSelected("keys") {
		if err := t.copyKeys(source, report.TotalBytes); err != nil {
			return err
		}
	}
	if err := t.copyRegistry(start.registry); err != nil {
		return err
	}
	return start.requireUnchanged(source)
}
