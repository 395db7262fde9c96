package doctor

import (
	"cmp"
	"maps"
	"slices"
)

// checkVirtualIP warns if the data nodes disagree on the configuration key node.virtual_ip. Clients would then lose the
// address when the primary changes. The map own has one entry, from this node's name to its virtual IP. The map is
// empty if this node is an arbiter, which has no mysqld.
func (f *Findings) checkVirtualIP(own map[string]string, peers []Peer) {
	const id = "virtual-ip"
	addresses := map[string]string{}
	maps.Copy(addresses, own)

	for _, p := range peers {
		if !p.Arbiter && p.Response != nil && p.Response.VirtualIP != nil {
			addresses[p.Node] = *p.Response.VirtualIP
		}
	}

	nodes := slices.Sorted(maps.Keys(addresses))
	distinct := slices.Compact(slices.Sorted(maps.Values(addresses)))
	if len(distinct) == 1 && distinct[0] != "" {
		f.Pass(id, "node.virtual_ip is %s on %s", distinct[0], joinNames(nodes))
	}
	if len(distinct) <= 1 {
		return
	}

	var values []string
	for _, node := range nodes {
		values = append(values, node+" has "+cmp.Or(addresses[node], "none"))
	}
	fix := "run `resilver setup --cluster NAME --renew --ssh --virtual-ip ADDRESS` on the host that has the CA directory, " +
		"or set the same node.virtual_ip on every data node and run `sudo resilver install` on each"
	f.Warn(id, "the data nodes disagree on node.virtual_ip, so its clients lose the primary after a switchover or failover: "+joinNames(values), fix)
}
