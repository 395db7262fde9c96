//go:build simulation

package simulation

import (
	"fmt"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// This file has the assertions about the clients' commits, and about the replicas that acknowledge them.

// clientPause is longer than any client waits between two commits.
const clientPause = time.Second

// ExpectCommits lets a second pass, and checks whether a client has received an OK in it.
func (c *Cluster) ExpectCommits(want bool) {
	before := len(c.clients.writes)
	c.Sleep(clientPause)
	c.Expect(len(c.clients.writes) > before == want, "commits succeed: %t, want %t", !want, want)
}

// ExpectDowntime fails if clients have gone without an OK for longer than limit, at any time from since until now.
func (c *Cluster) ExpectDowntime(since time.Time, limit time.Duration) {
	var longest time.Duration
	for _, w := range c.clients.writes {
		if w.at.After(since) {
			longest, since = max(longest, w.at.Sub(since)), w.at
		}
	}
	longest = max(longest, machine.Now().Sub(since))
	c.Expect(longest <= limit, "the write downtime was %s, want at most %s", longest, limit)
}

// AwaitSemiSync waits until the primary's status lists these replicas, none as leaving, and guarantees that many copies.
// With a timeout of 0 it must do so now.
func (c *Cluster) AwaitSemiSync(timeout time.Duration, replicas string, guaranteed int) {
	c.Await(fmt.Sprintf("semi-sync guarantees %d of [%s]", guaranteed, replicas), timeout, func() string {
		shown := c.Primary().Status().SemiSync
		if shown == nil || strings.Join(shown.Replicas, " ") != replicas || len(shown.Leaving) > 0 || shown.Guaranteed != guaranteed {
			return fmt.Sprintf("the status has %+v", shown)
		}
		return ""
	})
}
