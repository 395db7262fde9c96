package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// This file makes sure that mysqld's bind_address admits the other nodes and the clients of the virtual IP.

const listenFileHeader = "# Written by `resilver install`."

// listenAddress returns the bind_address that mysqld's options set now, and the one that they will set after the
// installation. The installation changes it to a wildcard in two cases. One is a standalone server that joins a cluster
// and listens only on the loopback interface, as with Debian's packages. The other is a value from an earlier
// installation with which mysqld does not listen on the virtual IP.
func (p *planner) listenAddress() (configured, planned string) {
	s := p.Server
	configured = s.nextStartOptions()["bind_address"]

	switch {
	case s.joinsCluster() && bindsLoopbackOnly(configured):
		return configured, p.wildcardAddress()
	case !p.coversVirtualIP(configured) && p.isOwnListenAddress(configured):
		return configured, "*"
	}
	return configured, configured
}

// wildcardAddress returns the narrowest wildcard bind_address that covers both the node's own address and the virtual
// IP.
func (p *planner) wildcardAddress() string {
	nodeIsIPv6 := strings.Contains(p.Server.advertise, ":")
	virtualIP, isSet := p.Config.VirtualIP()

	switch {
	case isSet && virtualIP.Addr.Is6() != nodeIsIPv6:
		return "*" // on MariaDB, :: does not include IPv4
	case nodeIsIPv6:
		return "::"
	}
	return "0.0.0.0"
}

// coversVirtualIP reports whether a mysqld with this bind_address listens on the virtual IP. It is also true if there
// is no virtual IP.
func (p *planner) coversVirtualIP(bindAddress string) bool {
	virtualIP, isSet := p.Config.VirtualIP()
	if !isSet {
		return true
	}
	return virtualIP.IsCoveredBy(bindAddress, p.Server.isMariaDB())
}

// isOwnListenAddress reports whether an earlier installation wrote this bind_address, in a file that has not been
// edited since.
func (p *planner) isOwnListenAddress(bindAddress string) bool {
	location := locateOptionFiles(p.Server.Program.Args)
	text, _ := readOptionFile(p.Root + location.overrideFile) // most nodes have no such file
	comment, options, _ := strings.Cut(string(text), "\n")

	isWildcard := slices.Contains([]string{"0.0.0.0", "::", "*"}, bindAddress)
	return isWildcard && strings.HasPrefix(comment, listenFileHeader) && options == location.section+"\nbind_address="+bindAddress+"\n"
}

// refuseListenAddress returns an error if the operator has set a bind_address with which mysqld does not listen on the
// virtual IP. resilver never overrides that option.
func (p *planner) refuseListenAddress(context.Context) error {
	_, planned := p.listenAddress()
	if p.coversVirtualIP(planned) {
		return nil
	}
	if p.roleRefused && bindsLoopbackOnly(planned) { // an installation that admits the server will widen the address
		return nil
	}

	options := "`bind_address=*`"
	if bindsOneAddress(planned) && p.Server.nextStartOptions()["report_host"] == "" {
		// The other nodes would otherwise fall back to the server's host name, which they may be unable to resolve.
		options += " and `report_host=" + quote.Line(planned) + "`"
	}
	virtualIP, _ := p.Config.VirtualIP()
	return fmt.Errorf("mysqld's options set bind_address=%s, so it does not listen on the virtual IP %s. Fix: replace that option with %s on %s; "+
		"`sudo grep -rsiE 'bind[-_]address' /etc/mysql /etc/my.cnf*` finds it. mysqld then needs a restart, which --restart performs",
		planned, virtualIP.Addr, options, p.Node)
}

// planListenAddress plans to set bind_address to a wildcard address if the other nodes or the clients of the virtual IP
// could not connect. It also records that mysqld needs a restart if the running server listens on too few addresses.
// The server's package sets bind_address in its own option file, so the new value goes into a file that mysqld reads
// later.
func (p *planner) planListenAddress(context.Context) error {
	s := p.Server
	configured, planned := p.listenAddress()
	running := s.Variables["bind_address"]
	line := "bind_address=" + planned
	location := locateOptionFiles(s.Program.Args)

	// Prepare, in memory, an option file with the running server's bind_address. If mysqld fails to restart,
	// revertOptions writes that file.
	if running != "" && running != planned && (planned != configured || p.isOwnListenAddress(configured)) {
		p.runningListenFile = new(listenFile(location, running))
	}

	switch {
	case s.joinsCluster() && bindsLoopbackOnly(running):
		p.missingOptions.Restart = append(p.missingOptions.Restart, line+": the other nodes must be able to connect")
	case !p.coversVirtualIP(running) && p.coversVirtualIP(planned):
		p.missingOptions.Restart = append(p.missingOptions.Restart, line+": clients must be able to connect to the virtual IP")
	}
	if planned == configured {
		return nil
	}

	description := "write " + location.overrideFile + ": " + line + ", in place of " + configured
	if _, err := p.planWrite(listenFile(location, planned), description); err != nil {
		return err
	}
	if location.needsInclude {
		include := "!include " + location.overrideFile
		p.addChange("add to "+location.mainFile+": "+include, func(context.Context) error {
			return p.appendLine(location.mainFile, include)
		})
	}

	p.addChange("verify that mysqld reads this option", func(ctx context.Context) error {
		return s.verifyOptionsAreRead(ctx, location.overrideFile, []string{line})
	})
	return nil
}

// listenFile returns an option file that sets bind_address. mysqld reads it after the option files of its distribution
// package, so its value overrides theirs.
func listenFile(location optionFileLocation, bindAddress string) file {
	text := listenFileHeader + " It overrides the bind_address of the server's package.\n" +
		location.section + "\nbind_address=" + bindAddress + "\n"
	return file{location.overrideFile, 0o644, text}
}
