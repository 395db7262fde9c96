package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	defaultWaitTimeout = 5 * time.Minute
	waitPollInterval   = time.Second
	// cloneReportInterval is how often the progress of a long clone is printed.
	cloneReportInterval = 15 * time.Second
)

func (a *app) waitCommand() *cobra.Command {
	var timeout time.Duration
	c := &cobra.Command{
		Use:     "wait",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Wait until the primary is writable and this node has its role",
		Long:    waitHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			ready, err := a.waitForRole(c.Context(), a.socket, timeout)
			if err != nil {
				return err
			}
			if a.wantsJSON() {
				return a.printJSON(ready)
			}
			a.printf("%s\n", ready)
			return nil
		},
	}

	addDurationFlag(c, &timeout, "timeout", defaultWaitTimeout, "give up after this time; the time during which a clone runs does not count")
	return c
}

// waitOutput is the JSON of wait.
type waitOutput struct {
	Node    string     `json:"node"`
	Role    state.Role `json:"role"`
	Primary string     `json:"primary"`
}

func (w waitOutput) String() string {
	switch w.Role {
	case state.RolePrimary:
		return w.Node + " is the primary, and is writable"
	case state.RoleReplica:
		return w.Node + " replicates; the primary is " + w.Primary
	}
	return w.Node + " is an arbiter; the primary is " + w.Primary
}

// waitReason describes what `resilver wait` is waiting for. The zero value means that the node is ready.
type waitReason struct {
	waitingFor        string // completes the sentence "waiting for ..."
	cloning           bool   // a clone is running, which has its own deadlines
	progress          string // the progress of that clone
	needsProvisioning bool   // the local server has no role, so it may be waiting to be provisioned
}

// waitForRole polls the sidecar until the cluster has a quorum and a writable primary, and this node is the primary, a
// healthy replica or an arbiter. It prints to stderr what it is waiting for whenever that changes. It gives up with an
// error after timeout. It never gives up while a clone is running: timeout then counts from the end of the clone.
func (a *app) waitForRole(ctx context.Context, socket string, timeout time.Duration) (waitOutput, error) {
	var lastReason string
	var printedAt time.Time
	deadline := time.Now().Add(timeout)

	for {
		status, reason := fetchWaitReason(ctx, socket)
		if reason.waitingFor == "" {
			return waitOutput{Node: status.Node, Role: localNode(status).Role, Primary: status.Writes.Node}, nil
		}

		progressDue := reason.progress != "" && time.Since(printedAt) > cloneReportInterval
		if quote.Changed(&lastReason, reason.waitingFor) || progressDue {
			safeFprintf(a.Stderr, "waiting for %s%s\n", reason.waitingFor, reason.progress)
			printedAt = time.Now()
		}

		if reason.cloning {
			deadline = time.Now().Add(timeout)
		}
		if time.Now().After(deadline) {
			return waitOutput{}, fmt.Errorf("gave up after %s of waiting for %s", timeout, reason.waitingFor)
		}
		if err := retry.Wait(ctx, waitPollInterval); err != nil {
			return waitOutput{}, err
		}
	}
}

// fetchWaitReason queries the sidecar once, and returns its status and the reason why the node is not ready yet.
func fetchWaitReason(ctx context.Context, socket string) (admin.Status, waitReason) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	client, err := admin.Dial(socket)
	if err != nil {
		return admin.Status{}, waitReason{waitingFor: "the sidecar: " + err.Error()}
	}
	status, err := client.Status(ctx)
	if err != nil {
		return status, waitReason{waitingFor: "the sidecar: " + err.Error()}
	}

	var blocker string
	if waitReasonFromStatus(status).needsProvisioning {
		// The clone may begin at any moment, and its own lease then fails the checks. So read the status again.
		blocker = provisioningBlockerText(ctx, client, status.Node)
		if status, err = client.Status(ctx); err != nil {
			return status, waitReason{waitingFor: "the sidecar: " + err.Error()}
		}
	}

	reason := waitReasonFromStatus(status)
	if reason.needsProvisioning {
		reason.waitingFor += blocker
	}
	if reason.waitingFor == "" && localNode(status).Role == state.RoleArbiter {
		reason = arbiterVoteWaitReason(ctx, client, status.Node)
	}
	return status, reason
}

// arbiterVoteWaitReason tells `resilver wait` whether to keep waiting for an arbiter to become a Raft voter. It returns
// the zero value, which ends the wait, if the arbiter is a voter. It also does so if the cluster has at least three
// voters, because the arbiter may then never become one.
func arbiterVoteWaitReason(ctx context.Context, client *admin.Client, arbiter string) waitReason {
	list, err := client.Nodes(ctx)
	if err != nil {
		return waitReason{waitingFor: "the sidecar: " + err.Error()}
	}

	const minVoters = 3
	voters := slices.DeleteFunc(list.Nodes, func(n admin.Member) bool { return !n.Voter })
	if len(voters) >= minVoters || slices.ContainsFunc(voters, func(n admin.Member) bool { return n.Name == arbiter }) {
		return waitReason{}
	}
	return waitReason{waitingFor: arbiter + " to get its vote"}
}

// waitReasonFromStatus returns what `resilver wait` still has to wait for, or the zero value if this node is ready. It
// checks in the order in which a cluster forms: a quorum, a writable primary, and then this node's replication.
func waitReasonFromStatus(status admin.Status) waitReason {
	self := localNode(status)
	writes := cmp.Or(status.Writes, &state.Writes{})
	cloningIndex := slices.IndexFunc(status.Nodes, func(node admin.NodeStatus) bool { return node.Rebuild != nil })

	switch {
	case !status.Quorum && len(status.NeverSeen) > 0:
		return waitReason{waitingFor: "a quorum: no sidecar responds yet at " + strings.Join(status.NeverSeen, ", ") +
			" (if resilver runs there, open ports 7373 and 7374 between the nodes)"}
	case !status.Quorum:
		return waitReason{waitingFor: "a quorum of the sidecars"}
	case writes.Node == "" || writes.Blocked:
		return waitReason{waitingFor: "a writable primary: " + writes.Reason}
	case self.Role == state.RolePrimary, self.Role == state.RoleArbiter:
		return waitReason{}
	case self.Role == state.RoleReplica && self.Health == state.HealthHealthy && self.Rebuild == nil:
		return waitReason{}
	case cloningIndex >= 0:
		node := status.Nodes[cloningIndex]
		return waitReason{
			waitingFor: "the clone of " + node.Rebuild.Donor + " onto " + node.Name,
			cloning:    true,
			progress:   ": " + progressText(*node.Rebuild),
		}
	case self.Source == "" && status.Lease != nil && status.Lease.Holder == status.Node: // no progress is reported yet
		return waitReason{waitingFor: "the clone of " + status.Lease.Donor + " onto " + status.Node, cloning: true}
	case self.Source == "":
		return waitReason{waitingFor: status.Node + " to become a replica", needsProvisioning: true}
	}
	return waitReason{waitingFor: "replication on " + status.Node + ", which is " + string(self.Health)}
}

// localNode returns the entry in the cluster status s for the node whose sidecar has reported s. For an arbiter, only
// the name and the role are set.
func localNode(s admin.Status) admin.NodeStatus {
	if slices.ContainsFunc(s.Arbiters, func(n admin.ArbiterStatus) bool { return n.Name == s.Node }) {
		return admin.NodeStatus{Name: s.Node, Role: state.RoleArbiter}
	}
	if i := slices.IndexFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Name == s.Node }); i >= 0 {
		return s.Nodes[i]
	}
	return admin.NodeStatus{}
}

// provisioningBlockerText describes the first safety check that keeps this node's empty server from becoming a replica,
// as text to append to a sentence. It returns "" if there is none, or if the request fails.
func provisioningBlockerText(ctx context.Context, client *admin.Client, node string) string {
	raw, err := client.Get(ctx, "plan?provision")
	if err != nil {
		return ""
	}

	plan, err := decodeResponse[admin.Plan](raw)
	failing := model.Failing(plan.Guards)
	if err != nil || len(failing) == 0 {
		return ""
	}
	return fmt.Sprintf(": safety check %s: %s (see `resilver plan --provision` on %s)",
		failing[0].ID, failing[0].Reason, node)
}
