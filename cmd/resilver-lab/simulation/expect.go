//go:build simulation

package simulation

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file has what scenarios ask of a cluster, and their assertions.

// Expect fails unless ok is true.
func (c *Cluster) Expect(ok bool, format string, args ...any) {
	if !ok {
		c.Failf(format, args...)
	}
}

// ExpectText fails unless text contains all the parts.
func (c *Cluster) ExpectText(text string, parts ...string) {
	for _, part := range parts {
		c.Expect(strings.Contains(text, part), "%q is missing in: %s", part, text)
	}
}

// ExpectNoWritable lets d pass, and fails if any of the servers is writable meanwhile.
func (c *Cluster) ExpectNoWritable(d time.Duration, nodes ...*Node) {
	began := machine.Now()
	c.Sleep(d)
	for _, n := range nodes {
		c.Expect(!n.writableAt.After(began), "%s was writable", n)
	}
}

// AwaitWritable waits until the server is writable.
func (n *Node) AwaitWritable(timeout time.Duration) {
	n.c.Await(n.Name+" is writable", timeout, func() string {
		if st, _ := n.Server(); !st.Writable {
			return "it is not"
		}
		return ""
	})
}

// Status asks the sidecar for its status now. It fails if that does not answer.
func (n *Node) Status() (status admin.Status) {
	n.Spawn([]string{"status"}, func(ctx context.Context) int {
		answer, err := n.fetchStatus(ctx)
		if n.c.must(err); err == nil {
			status = *answer
		}
		return 0
	}).Wait()
	return status
}

// Condition returns a condition or outlook that the status now shows for this node, or the zero value.
func (n *Node) Condition(id state.ID) state.Condition {
	for _, shown := range n.Status().Nodes {
		if shown.Name == n.Name {
			return state.State{Conditions: slices.Concat(shown.Conditions, shown.Outlook)}.Get(id)
		}
	}
	return state.Condition{}
}

// LastFailover waits until this node's status lists a failover to the current primary, and returns that.
func (n *Node) LastFailover() (last admin.RecentFailover) {
	n.c.Await("the status lists the failover", 5*time.Second, func() string {
		for _, last = range n.Status().RecentFailovers {
			if last.To == n.c.Primary().Name {
				return ""
			}
		}
		return "it does not"
	})
	return last
}

// Switch runs `resilver switch`, which must promote a node.
func (n *Node) Switch(args ...string) (result model.SwitchoverResult) {
	output := n.MustRun(append([]string{"switch", "-o", "json"}, args...)...)
	n.c.must(json.NewDecoder(strings.NewReader(output[max(0, strings.Index(output, "{")):])).Decode(&result))
	n.c.Expect(result.WriteDowntimeSeconds != nil && result.To == n.c.Primary().Name, "the command has promoted no node: %s", output)
	return result
}

// MustRun runs a command that must succeed, and returns its output.
func (n *Node) MustRun(args ...string) string {
	output, err := n.Resilver(args...)
	n.c.Expect(err == nil, "`resilver %s` on %s has failed: %v: %s", strings.Join(args, " "), n, err, output)
	return output
}

// MustRefuse runs a command that must fail, and returns its output.
func (n *Node) MustRefuse(args ...string) string {
	output, err := n.Resilver(args...)
	n.c.Expect(err != nil, "`resilver %s` on %s has succeeded: %s", strings.Join(args, " "), n, output)
	return output
}
