// The setting allowed_clients, which stops all writers for the cutover of a blue/green upgrade.

package main

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"
)

func allowedClients() (addresses []netip.Addr, err error) {
	for _, text := range strings.Split(setting("allowed_clients"), ",") {
		address, err := netip.ParseAddr(strings.TrimSpace(text))
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, address.Unmap().WithZone(""))
	}
	return addresses, nil
}

// printClientRules rejects all other addresses, so that the user's rules apply to the allowed ones.
func printClientRules(request) error {
	allowed, err := allowedClients()
	for _, all := range []string{"0.0.0.0/0", "::/0"} {
		for _, network := range complement(netip.MustParsePrefix(all), allowed) {
			fmt.Println("host all all", network, "reject")
		}
	}
	return err
}

// complement splits a network into the largest parts that contain none of the addresses.
func complement(network netip.Prefix, addresses []netip.Addr) []netip.Prefix {
	if !slices.ContainsFunc(addresses, network.Contains) {
		return []netip.Prefix{network}
	} else if network.IsSingleIP() {
		return nil
	}
	bits, bytes := network.Bits(), network.Addr().AsSlice()
	bytes[bits/8] |= 0x80 >> (bits % 8)
	upper, _ := netip.AddrFromSlice(bytes)
	return append(complement(netip.PrefixFrom(network.Addr(), bits+1), addresses),
		complement(netip.PrefixFrom(upper, bits+1), addresses)...)
}

// endOtherClients runs after the rules were loaded, and succeeds once no other client is left.
func endOtherClients(request) error {
	allowed, err := allowedClients()
	if err = errors.Join(err, awaitLogins()); err != nil {
		return err
	}
	terminate := fmt.Sprintf(`select count(pg_terminate_backend(pid)) as sessions
from pg_stat_activity where backend_type = 'pg_cron' or application_name = 'pg_cron'
  or client_addr <> all (string_to_array(btrim('%v', '[]'), ' ')::inet[])
    and usesysid is not null and coalesce(usename, '') not in ('replication', 'backlot-link')`,
		allowed)
	if !waitUntil(10*time.Second, func() bool {
		var left row
		left, err = query(5*time.Second, terminate)
		return err == nil && left["sessions"] == "0"
	}) {
		return errors.Join(errors.New("sessions of other clients have not ended yet"), err)
	}
	return requestPause(0) // The poolers now hold their clients for as long as the setting exists.
}

// awaitLogins lets the open connections finish their logins, or ends them. They still use the
// previous rules, and pg_stat_activity does not identify them yet.
func awaitLogins() error {
	srv, err := liveData().server()
	if err != nil {
		return err
	}
	pending := srv.children
	waitUntil(2*time.Second, func() bool {
		var known row
		known, err = query(5*time.Second, `select string_agg(pid::text, ' ') as pids
from pg_stat_activity where usesysid is not null or client_addr is null`)
		pending = slices.DeleteFunc(pending, func(child process) bool {
			isKnown := slices.Contains(strings.Fields(known["pids"]), fmt.Sprint(child.pid))
			return isKnown || readProcess(child.pid).pid == 0
		})
		return len(pending) == 0
	})
	if err != nil {
		return err
	}
	for _, child := range pending {
		// A process has no title until its client has sent the first packet.
		if title := readProcess(child.pid).title; title == "" || clientTitle.MatchString(title) {
			child.signal(syscall.SIGTERM)
		}
	}
	return nil
}
