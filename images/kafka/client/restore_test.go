package main

import (
	"errors"
	"fmt"
	"testing"
)

func TestPlacement(t *testing.T) {
	for _, test := range []struct {
		name string
		// One letter for each broker. A broker has 100 bytes free.
		racks  string
		factor int
		sizes  []int64
		// The brokers of each partition, or nothing if the restore must be refused.
		want string
	}{
		{"uneven sizes", "aa", 1, []int64{30, 30, 90, 30}, "[1][1][0][1]"},
		{"a partition exceeds a volume", "aaa", 1, []int64{101, 1}, ""},
		{"only the total fits", "aa", 1, []int64{60, 60, 60}, ""},
		{"empty partitions", "aaa", 1, []int64{0, 0, 0}, "[0][1][2]"},
		{"racks", "aabb", 2, []int64{9, 9}, "[0 2][1 3]"},
		{"a small rack", "aaab", 2, []int64{60, 60}, ""},
		{"all partitions on each broker", "aa", 3, []int64{40, 40}, "[0 1][1 0]"},
		{"all partitions exceed each broker", "aa", 3, []int64{60, 60}, ""},
		{"leaders by size", "aa", 2, []int64{60, 10, 10}, "[0 1][1 0][1 0]"},
	} {
		var brokers []*brokerSpace
		for id, rack := range test.racks {
			brokers = append(brokers, &brokerSpace{id: int32(id), rack: string(rack), free: 100})
		}
		var sizes []partitionSize
		for index, size := range test.sizes {
			sizes = append(sizes, partitionSize{partitionKey{"a", int32(index)}, test.factor, size})
		}
		placed, err := place(sizes, brokers)
		got := ""
		for index := range int32(len(placed)) {
			got += fmt.Sprint(placed[partitionKey{"a", index}])
		}
		if got != test.want || errors.Is(err, errNoSpace) != (got == "") {
			t.Errorf("%s: got %q and %v, want %q", test.name, got, err, test.want)
		}
	}
}

func TestAdministratorsRetention(t *testing.T) {
	for _, test := range [][3]string{
		{"retention.ms", "10", "9"}, {"retention.bytes", "-1", "9"},
		{"cleanup.policy", "compact", "compact,delete"},
	} {
		key, longer, shorter := test[0], test[1], test[2]
		for source, target := range map[string]string{longer: shorter, shorter: longer} {
			l := restore{setCall: &setCall{}}
			l.cluster.Retention = map[string]string{key: source}
			l.options.Retention = map[string]string{key: target}
			l.preferLongerRetention()
			if _, usesTarget := l.options.Retention[key]; usesTarget != (target == longer) {
				t.Errorf("%s: %s was preferred to %s", key, shorter, longer)
			}
		}
	}
}
