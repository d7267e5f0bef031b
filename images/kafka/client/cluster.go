package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// preferLongerRetention ignores this cluster's spec.config where it would delete records earlier
// than an administrator's setting. Each topic then gets the source's value.
func (r *restore) preferLongerRetention() {
	for key, value := range r.cluster.Retention {
		if retainsMore(key, value, r.options.Retention[key]) {
			delete(r.options.Retention, key)
		}
	}
}

// brokerSettings returns the settings to restore, and those that spec.config overrides.
func (r *restore) brokerSettings() (changes []kadm.AlterConfig, overridden []string) {
	for key, value := range r.cluster.Settings {
		if own := r.options.Settings[key]; own == "" || retainsMore(key, value, own) {
			changes = append(changes, kadm.AlterConfig{Name: key, Value: &value})
		} else if own != value {
			overridden = append(overridden, "setting "+key)
		}
	}
	return changes, overridden
}

// restoreSettings runs before any topic exists, so that no record is deleted under other defaults.
func (r *restore) restoreSettings() error {
	changes, _ := r.brokerSettings()
	if len(changes) == 0 {
		return nil
	}
	return retry(func() error {
		results, err := r.admin.AlterBrokerConfigs(background, changes)
		for _, result := range results {
			if result.Err != nil {
				err = fmt.Errorf("%w %s", result.Err, result.ErrMessage)
			}
		}
		return err
	})
}

// retainsMore reports whether a value of a setting keeps records that the other value deletes.
func retainsMore(key, value, other string) bool {
	if key == "cleanup.policy" {
		return !strings.Contains(value, "delete") && strings.Contains(other, "delete")
	}
	limit, _ := strconv.ParseInt(value, 10, 64)
	otherLimit, _ := strconv.ParseInt(other, 10, 64)
	isLimit := strings.Contains(key, "retention") || strings.Contains(key, "compaction.lag")
	return isLimit && otherLimit >= 0 && (limit < 0 || limit > otherLimit)
}
