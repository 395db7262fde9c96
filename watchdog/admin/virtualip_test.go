package admin

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestVirtualIPIsShownFromEvidence(t *testing.T) {
	const (
		address = "10.0.0.100"
		prefix  = "virtual IP " + address + ": "
		silent  = "; no current report on it from "
	)
	reporting := func(epoch uint64, report state.VirtualIPReport) state.NodeView {
		return state.NodeView{Alive: true, HasReport: true, Report: state.Report{Epoch: epoch, VirtualIP: report}}
	}
	holder := reporting(2, state.VirtualIPReport{Address: address, Held: true})
	without := reporting(2, state.VirtualIPReport{Address: address})
	unchecked := reporting(2, state.VirtualIPReport{Address: address, Unknown: true})
	other := reporting(2, state.VirtualIPReport{Address: "10.0.0.200"})
	older := reporting(2, state.VirtualIPReport{})
	formerHolder := reporting(1, holder.VirtualIP)
	unreachable := holder
	unreachable.Alive = false

	for name, c := range map[string]struct {
		primary, replica state.NodeView
		neverSeen        []string
		want             string
	}{
		"not configured":   {older, older, nil, ""},
		"on the primary":   {holder, without, nil, prefix + "held by db1"},
		"on a replica":     {without, holder, nil, prefix + "held by db2"},
		"on both":          {holder, holder, nil, prefix + "HELD BY SEVERAL NODES: db1, db2"},
		"on neither":       {without, without, nil, prefix + "NO NODE HOLDS IT"},
		"an older release": {older, without, nil, prefix + "no node is known to hold it" + silent + "db1"},
		"a failed check":   {unchecked, without, nil, prefix + "no node is known to hold it" + silent + "db1"},
		"a dead holder":    {unreachable, without, nil, prefix + "no node is known to hold it" + silent + "db1"},
		"a missing node":   {without, without, []string{"db3:7373"}, prefix + "no node is known to hold it" + silent + "db3:7373"},
		"just switched":    {holder, formerHolder, nil, prefix + "held by db1" + silent + "db2"},
		"two addresses": {holder, other, nil,
			prefix + "held by db1" + silent + "db2\nvirtual IP 10.0.0.200: no node is known to hold it" + silent + "db1"},
	} {
		view := state.View{
			Nodes:   map[string]state.NodeView{"db1": c.primary, "db2": c.replica},
			Primary: &state.PrimaryRecord{Node: "db1", Epoch: 2},
		}
		var lines []string
		for _, v := range VirtualIPsOf(view, c.neverSeen, time.Minute) {
			lines = append(lines, v.Summary)
		}
		if got := strings.Join(lines, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
