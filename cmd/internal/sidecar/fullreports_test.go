package sidecar

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

func TestStatusShowsReasonsThatGossipHasShortened(t *testing.T) {
	reason := strings.Repeat("db3 cannot be the donor; ", 60) + "the end"
	full := state.ArbiterReport("", time.Now()) // for the checksum of the condition table
	full.Node, full.Arbiter = "db2", false
	full.Conditions = []state.Condition{{ID: state.DuplicateKey, Quoted: state.WholeLine(reason)}}
	full.Outlook = []state.Condition{{ID: state.RebuildBlocked, Object: "donor", Quoted: state.WholeLine(reason)}}
	full.Readiness = &state.Readiness{Reason: state.WholeLine(reason)}

	supplied := full
	supplied.Description = full.Describe()
	respond := func(context.Context, string) (state.Report, error) { return supplied, nil }

	for _, prerender := range []bool{false, true} {
		for variant := range full.Variants(prerender) {
			view := state.View{Nodes: map[string]state.NodeView{"db2": {Report: variant, Alive: true, HasReport: true}}}
			completeReports(t.Context(), view, time.Minute, respond)

			got := view.Nodes["db2"]
			if strings.Count(got.Describe().Detail, reason) != 2 || got.Readiness.Reason != reason {
				t.Errorf("from %+v: %+v", variant, got)
			}
		}
	}
}

func TestStatusKeepsTheGossipedTextIfItGetsNoBetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view := state.View{Nodes: map[string]state.NodeView{}}
		for _, name := range []string{"hung", "changed", "complete", "unreachable"} {
			report := state.Report{Node: name, Shortened: name != "complete", Description: state.Description{Detail: "gossiped"}}
			view.Nodes[name] = state.NodeView{Report: report, Alive: name != "unreachable", HasReport: true}
		}

		completeReports(t.Context(), view, time.Minute, func(ctx context.Context, node string) (state.Report, error) {
			switch node {
			case "hung":
				<-ctx.Done()
			case "complete", "unreachable":
				t.Errorf("%s was asked", node)
			}
			return state.Report{Node: node, Health: state.HealthHealthy}, ctx.Err()
		})
		for name, node := range view.Nodes {
			if node.Detail != "gossiped" {
				t.Errorf("%s: %+v", name, node)
			}
		}
	})
}
