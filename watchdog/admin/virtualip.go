package admin

import (
	"slices"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// VirtualIP says which hosts have the address in node.virtual_ip. It rests on what each sidecar finds on its host, and
// not on the roles, because it matters most when the two disagree.
type VirtualIP struct {
	Address string   `json:"address" api:"public"`
	Holders []string `json:"holders" api:"always,public"`
	// Unknown are the nodes that may have the address too, such as those whose sidecar is unreachable or older.
	Unknown []string `json:"unknown" api:"always,public"`
	Summary string   `json:"summary" api:"public"`
}

// VirtualIPsOf returns an entry for each virtual IP that a node reports. neverSeen is [Status.NeverSeen].
func VirtualIPsOf(view state.View, neverSeen []string, maxAge time.Duration) []VirtualIP {
	var addresses []string
	for _, node := range view.Nodes {
		if node.VirtualIP.Address != "" {
			addresses = append(addresses, node.VirtualIP.Address)
		}
	}
	slices.Sort(addresses)

	var all []VirtualIP
	for _, address := range slices.Compact(addresses) {
		v := VirtualIP{Address: address}
		for _, name := range view.Names() {
			node := view.Nodes[name]
			reported := node.Fresh(maxAge) && node.VirtualIP.Address == address && !node.VirtualIP.Unknown

			// A former primary's last report may be from just before it gave the address up.
			outdated := view.Primary != nil && view.Primary.Node != name && node.Epoch < view.Primary.Epoch
			switch {
			case !reported, node.VirtualIP.Held && outdated:
				v.Unknown = append(v.Unknown, name)
			case node.VirtualIP.Held:
				v.Holders = append(v.Holders, name)
			}
		}

		v.Unknown = append(v.Unknown, neverSeen...)
		v.Summary = "virtual IP " + address + ": " + v.describe()
		all = append(all, v)
	}
	return all
}

func (v VirtualIP) describe() string {
	var text string
	switch {
	case len(v.Holders) > 1:
		text = "HELD BY SEVERAL NODES: " + strings.Join(v.Holders, ", ")
	case len(v.Holders) == 1:
		text = "held by " + v.Holders[0]
	case len(v.Unknown) > 0:
		text = "no node is known to hold it"
	default:
		text = "NO NODE HOLDS IT"
	}

	if len(v.Unknown) > 0 {
		text += "; no current report on it from " + strings.Join(v.Unknown, ", ")
	}
	return text
}
