// Applies the user's pg_hba rules in PgBouncer, because PostgreSQL sees only the pooler's address.

package main

import (
	"fmt"
	"net"
	"strings"
)

// hbaRule is a row of pg_hba_file_rules.
type hbaRule struct {
	Type, Address, Netmask string
	Database, Options      []string
	Users                  []string `json:"user_name"`
	Method                 string   `json:"auth_method"`
}

// poolerHBA translates the rules. PgBouncer would skip a rule that it does not support, so such a
// rule rejects every client that it might match.
func poolerHBA(rules []hbaRule) (hba, warning string) {
	hba = "host all \"replication\" all reject\nhost \"pgbouncer\",\"backlot-auth\" all all reject\n"
	for _, rule := range rules {
		databases, hasDatabases := hbaNames(rule.Database, true)
		users, hasUsers := hbaNames(rule.Users, false)
		address, hasAddress := rule.network()
		method := "scram-sha-256"
		if rule.Method == "reject" {
			method = "reject"
		}
		if !hasDatabases || !hasUsers || !hasAddress || rule.Method == "cert" || len(rule.Options) > 0 {
			method = "reject"
			warning = "The pooler rejects all clients that might match a pg_hba rule with client " +
				"certificates, host names, groups or patterns. Add an earlier rule for its clients."
		}
		hba += fmt.Sprintln(rule.Type, databases, users, address, method)
	}
	return hba + "host all all all scram-sha-256\n", warning
}

func hbaNames(names []string, areDatabases bool) (list string, isExact bool) {
	var quoted []string
	for _, name := range names {
		switch {
		case name == "all":
			return "all", true
		case name == "" || name == "samerole" || name == "samegroup" || strings.ContainsAny(name, `+/"`):
			return "all", false
		case areDatabases && (name == "sameuser" || name == "replication"):
			quoted = append(quoted, name)
		default:
			quoted = append(quoted, `"`+name+`"`)
		}
	}
	return strings.Join(quoted, ","), true
}

// network clears the host bits, with which PgBouncer would match no address.
func (r hbaRule) network() (address string, isExact bool) {
	ip, mask := net.ParseIP(r.Address), net.ParseIP(r.Netmask)
	if ip == nil || mask == nil {
		return "all", r.Address == "all"
	}
	return ip.Mask(net.IPMask(mask)).String() + " " + r.Netmask, true
}
