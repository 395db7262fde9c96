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
		Use: "wait", GroupID: "setup", Args: cobra.NoArgs,
		Short: "Wait until the primary is writable and this node has its role",
		Long:  waitHelp,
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

// waitReason is what a node is waiting for. The zero value means that it is ready.
type waitReason struct {
	waitingFor        string
	cloning           bool   // a clone runs, and has its own deadlines
	progress          string // of that clone
	needsProvisioning bool   // the local server has no role, so it may be waiting to be provisioned
}

// waitForRole polls the sidecar, and prints to stderr what it is waiting for whenever that changes.
func (a *app) waitForRole(ctx context.Context, socket string, timeout time.Duration) (waitOutput, error) {
	var said string
	var saidAt time.Time
	deadline := time.Now().Add(timeout)

	for {
		status, blocked := fetchWaitReason(ctx, socket)
		if blocked.waitingFor == "" {
			return waitOutput{Node: status.Node, Role: localNode(status).Role, Primary: status.Writes.Node}, nil
		}

		progressDue := blocked.progress != "" && time.Since(saidAt) > cloneReportInterval
		if quote.Changed(&said, blocked.waitingFor) || progressDue {
			safeFprintf(a.Stderr, "waiting for %s%s\n", blocked.waitingFor, blocked.progress)
			saidAt = time.Now()
		}

		if blocked.cloning {
			deadline = time.Now().Add(timeout)
		}
		if time.Now().After(deadline) {
			return waitOutput{}, fmt.Errorf("gave up after %s of waiting for %s", timeout, blocked.waitingFor)
		}
		if err := retry.Wait(ctx, waitPollInterval); err != nil {
			return waitOutput{}, err
		}
	}
}

func fetchWaitReason(ctx context.Context, socket string) (admin.Status, waitReason) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	var status admin.Status
	daemon, err := admin.Dial(socket)
	if err == nil {
		status, err = daemon.Status(ctx)
	}
	if err != nil {
		return status, waitReason{waitingFor: "the sidecar: " + err.Error()}
	}

	blocked := waitReasonFromStatus(status)
	if blocked.needsProvisioning {
		blocked.waitingFor += provisioningBlockerText(ctx, daemon, status.Node)
	}
	if blocked.waitingFor == "" && localNode(status).Role == state.RoleArbiter {
		blocked = arbiterVoteWaitReason(ctx, daemon, status.Node)
	}
	return status, blocked
}

// arbiterVoteWaitReason waits for a new arbiter's vote while the cluster has too few without it. In a larger cluster it may
// never get one.
func arbiterVoteWaitReason(ctx context.Context, daemon *admin.Client, arbiter string) waitReason {
	list, err := daemon.Nodes(ctx)
	if err != nil {
		return waitReason{waitingFor: "the sidecar: " + err.Error()}
	}

	const enough = 3
	voters := slices.DeleteFunc(list.Nodes, func(n admin.Member) bool { return !n.Voter })
	if len(voters) >= enough || slices.ContainsFunc(voters, func(n admin.Member) bool { return n.Name == arbiter }) {
		return waitReason{}
	}
	return waitReason{waitingFor: arbiter + " to get its vote"}
}

// waitReasonFromStatus returns the first thing that is missing, in the order in which a cluster forms.
func waitReasonFromStatus(s admin.Status) waitReason {
	self := localNode(s)
	writes := cmp.Or(s.Writes, &state.Writes{})
	cloning := slices.IndexFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Rebuild != nil })

	switch {
	case !s.Quorum && len(s.NeverSeen) > 0:
		return waitReason{waitingFor: "a quorum: no sidecar responds yet at " + strings.Join(s.NeverSeen, ", ") +
			" (if resilver runs there, open ports 7373 and 7374 between the nodes)"}
	case !s.Quorum:
		return waitReason{waitingFor: "a quorum of the sidecars"}
	case writes.Node == "" || writes.Blocked:
		return waitReason{waitingFor: "a writable primary: " + writes.Reason}
	case self.Role == state.RolePrimary, self.Role == state.RoleArbiter:
		return waitReason{}
	case self.Role == state.RoleReplica && self.Health == state.HealthHealthy && self.Rebuild == nil:
		return waitReason{}
	case cloning >= 0:
		n := s.Nodes[cloning]
		return waitReason{waitingFor: "the clone of " + n.Rebuild.Donor + " onto " + n.Name, cloning: true, progress: ": " + progressText(*n.Rebuild)}
	case self.Source == "":
		return waitReason{waitingFor: s.Node + " to become a replica", needsProvisioning: true}
	}
	return waitReason{waitingFor: "replication on " + s.Node + ", which is " + string(self.Health)}
}

// localNode returns the status of the node that answered. Of an arbiter, it has only the name and role.
func localNode(s admin.Status) admin.NodeStatus {
	if slices.ContainsFunc(s.Arbiters, func(n admin.ArbiterStatus) bool { return n.Name == s.Node }) {
		return admin.NodeStatus{Name: s.Node, Role: state.RoleArbiter}
	}
	if i := slices.IndexFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Name == s.Node }); i >= 0 {
		return s.Nodes[i]
	}
	return admin.NodeStatus{}
}

// provisioningBlockerText returns the first safety check that blocks provisioning, as the end of a sentence.
func provisioningBlockerText(ctx context.Context, daemon *admin.Client, node string) string {
	raw, err := daemon.Get(ctx, "plan?provision")
	if err != nil {
		return ""
	}

	plan, err := decodeResponse[admin.Plan](raw)
	failing := model.Failing(plan.Guards)
	if err != nil || len(failing) == 0 {
		return ""
	}
	return fmt.Sprintf(": safety check %s: %s (see `resilver plan --provision` on %s)", failing[0].ID, failing[0].Reason, node)
}
