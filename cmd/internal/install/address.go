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

// This file updates mysqld's options when a node gets a new address. Replicas connect to report_host after a promotion,
// so a stale value goes unnoticed until then.

// isLocalAddress reports whether address is one of this host's IP addresses, other than a loopback address.
func isLocalAddress(address string) bool {
	return slices.ContainsFunc(localAddresses(), net.ParseIP(address).Equal)
}

// outdatedReportHost returns the report_host in resilver's option file, if it is an IP address other than the node's
// advertised address. The second result is that file, edited to set the advertised address. Nothing is written. Both
// results are empty if report_host is not an IP address, is already correct, or does not come from that file.
func (p *planner) outdatedReportHost() (address string, updated file) {
	address = sandbox.ParseOptions(p.Server.StartupOptions)["report_host"]
	if net.ParseIP(address) == nil {
		return "", file{}
	}

	path := locateOptionFiles(p.Server.Program.Args).ownFile
	text, _ := readOptionFile(p.Root + path) // the node may have no such file
	oldLine := "\nreport_host=" + address + "\n"
	newLine := "\nreport_host=" + p.Config.Cluster.Advertise + "\n"
	replaced := strings.Replace(string(text), oldLine, newLine, 1)
	if replaced == string(text) {
		return "", file{}
	}
	return address, file{path, 0o644, replaced}
}

// refuseFormerAddress returns an error if the installation changes the node's address, and the operator's report_host
// or bind_address still names the former one. resilver never overrides those options. If the host still has the former
// address, it only adds a note.
func (p *planner) refuseFormerAddress(context.Context) error {
	if p.formerAdvertise == "" {
		return nil
	}

	configured := sandbox.ParseOptions(p.Server.StartupOptions)
	if oldHost, _ := p.outdatedReportHost(); oldHost != "" {
		delete(configured, "report_host") // resilver's own option file sets it, not the operator
	}

	var problems []error
	for _, name := range []string{"report_host", "bind_address"} {
		if configured[name] != p.formerAdvertise {
			continue
		}

		problem := fmt.Errorf("mysqld's options set %s=%s, which is the former address of %s. Fix: change it to %s on %[3]s; `sudo grep -rsiE %[5]s /etc/mysql /etc/my.cnf*` finds it",
			name, p.formerAdvertise, p.Node, p.Config.Cluster.Advertise, quote.Shell(strings.ReplaceAll(name, "_", "[-_]")))
		if isLocalAddress(p.formerAdvertise) { // replication may be meant to stay on that network
			p.Notes = append(p.Notes, problem.Error())
		} else {
			problems = append(problems, problem)
		}
	}
	return errors.Join(problems...)
}

// planReportHost plans to change report_host in resilver's option file from the node's former address to its new one.
// Any other value is left unchanged. This step must come before the sidecar's configuration file is rewritten, because
// the former address is read from that file. A retry after an interruption could otherwise no longer find that address.
func (p *planner) planReportHost(context.Context) error {
	configured, ownFile := p.outdatedReportHost()
	address := p.Config.Cluster.Advertise
	if configured == "" {
		return nil
	}
	if configured != p.formerAdvertise { // the operator may have entered a NAT address
		if !isLocalAddress(configured) {
			p.Notes = append(p.Notes, fmt.Sprintf("%s sets report_host=%s, which is not an address of this host. "+
				"If replicas cannot reach mysqld there, change it to %s and run `sudo resilver restart` on %s", ownFile.path, configured, address, p.Node))
		}
		return nil
	}

	p.Server.StartupOptions = append(p.Server.StartupOptions, "--report_host="+address) // for the following steps
	p.ownOptionsText = ownFile.text
	_, err := p.planWrite(ownFile, "change report_host to "+address+" in "+ownFile.path)
	return err
}

// planAddressRestart records that mysqld needs a restart if its options set report_host or bind_address to the node's
// advertised address, but the running server still has another value.
func (p *planner) planAddressRestart(context.Context) error {
	s := p.Server
	if s.joinsCluster() { // planOptions and planListenAddress cover a new node
		return nil
	}

	configured := sandbox.ParseOptions(s.StartupOptions)
	for _, name := range []string{"report_host", "bind_address"} {
		running := s.Variables[name]
		if configured[name] == p.Config.Cluster.Advertise && running != "" && running != configured[name] {
			p.missingOptions.Restart = append(p.missingOptions.Restart, name+"="+configured[name]+": replicas would connect to "+running+" after a promotion")
		}
	}
	return nil
}
