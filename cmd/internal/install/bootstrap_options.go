package install

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/healing/node/sandbox"
)

// This file has the options that turn a standalone server into a cluster node, in addition to those of options.go.

// replicationOptions are the options without which a node cannot replicate, or cannot be cloned.
var replicationOptions = []string{"log_bin", "log_slave_updates", "gtid_mode", "enforce_gtid_consistency"}

// joinsCluster reports whether this installation turns a standalone server into a cluster node. It tests s.advertise,
// because the planner sets that address only for such a server.
func (s *Server) joinsCluster() bool { return s.advertise != "" }

// reportHostOption returns the report_host option, which tells the other nodes the server's address. Without that
// option they would use the server's host name, which they may be unable to resolve. It returns nil if the operator has
// set another report_host, or if bind_address already gives the address.
func (s *Server) reportHostOption() []option {
	configured := s.nextStartOptions()
	chosenByOperator := configured["report_host"] != "" && configured["report_host"] != s.advertise
	if chosenByOperator || bindsOneAddress(configured["bind_address"]) {
		return nil
	}

	return []option{{
		name:    "report_host",
		value:   s.advertise,
		current: s.Variables["report_host"],
		reason:  "the address that replicas connect to",
	}}
}

// bindsOneAddress reports whether bindAddress is a single IP address, and neither a wildcard nor a loopback address. A
// server with such a bind_address needs no report_host, because its address is known.
func bindsOneAddress(bindAddress string) bool {
	ip := net.ParseIP(bindAddress)
	return ip != nil && !ip.IsUnspecified() && !ip.IsLoopback()
}

// bindsLoopbackOnly reports whether no other host can reach a server with this bind_address.
func bindsLoopbackOnly(bindAddress string) bool {
	external := func(address string) bool { return address != "localhost" && !net.ParseIP(address).IsLoopback() }
	return !slices.ContainsFunc(strings.Split(bindAddress, ","), external)
}

// refuseConflictingOptions returns an error for each mysqld option that the operator has set, and that keeps the server
// from becoming a cluster node. resilver never overrides such options. The check applies only if the server has been
// standalone so far, and this installation makes it a primary or a replica.
func (p *planner) refuseConflictingOptions(context.Context) error {
	s := p.Server
	if !s.joinsCluster() && (!s.isNewReplica || !p.Provision) {
		return nil
	}

	var problems []error
	configured, persisted := s.nextStartOptions(), sandbox.ParseOptions(s.Persisted)
	refuse := func(name, value, effect string) {
		fix := "remove that option on " + p.Node + "; `sudo grep -rsiE " + quote.Shell(strings.ReplaceAll(name, "_", "[-_]")) + " /etc/mysql /etc/my.cnf*` finds it"
		if _, isPersisted := persisted[strings.TrimPrefix(name, "skip_")]; isPersisted {
			fix = "run `RESET PERSIST " + name + "` on " + p.Node
		}
		problems = append(problems, fmt.Errorf("mysqld's options set %s=%s, %s. Fix: %s", name, value, effect, fix))
	}

	if address, isSet := persisted["bind_address"]; isSet && bindsLoopbackOnly(address) {
		refuse("bind_address", address, "so no other node can connect")
	}
	// ParseOptions reads both skip_networking and skip_networking=OFF as networking=OFF. The running server's variable
	// tells the two apart.
	if configured["networking"] == "OFF" && s.Variables["skip_networking"] == "ON" {
		refuse("skip_networking", "ON", "so no other node can connect")
	}
	for _, name := range replicationOptions {
		value, set := configured[name]
		usable := value == "ON" || name == "log_bin" && value != "OFF"
		if set && !usable {
			refuse(name, value, "but replication needs it enabled")
		}
	}
	for _, name := range []string{"read_only", "super_read_only"} {
		if (p.Empty || s.isNewReplica) && configured[name] == "OFF" {
			refuse(name, "OFF", "so this empty server would be taken for the primary")
		}
	}
	return errors.Join(problems...)
}

// planReadOnlyStart records that mysqld needs a restart, which will make it read-only. It applies only to an empty,
// writable server that is to be a new cluster's first primary. Such a server may really be the reinstalled primary of
// an existing cluster whose other nodes are unreachable now. So it must not be writable before a quorum has agreed. If
// another option already requires a restart, nothing is added.
func (p *planner) planReadOnlyStart(context.Context) error {
	unconfirmed := p.Role == RoleFirstPrimary && p.Empty && p.Server.Observation.Writable()
	if unconfirmed && len(p.missingOptions.Restart) == 0 {
		p.missingOptions.Restart = []string{"read_only=ON: an empty server becomes the primary only with a quorum"}
	}
	return nil
}
